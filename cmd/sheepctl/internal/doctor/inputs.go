package doctor

import "github.com/shepherd-project/shepherd/cmd/internal/finding"

// inputs reports what a server is configured to use, but runs without.
func (v *verdict) inputs(s *server) {
	for _, in := range s.Inputs() {
		switch c := v.Check(in.Check, s.subject); {
		case in.Failed:
			c.Add(finding.Failed, in.Message, in.Remedy)
		case in.Warning:
			c.Add(finding.Warning, in.Message, in.Remedy)
		default:
			c.OK(in.Message)
		}
	}
}

// backupMounts finds a bare mount point that its server cannot know of, because it never saw the mount.
func (v *verdict) backupMounts() {
	var local, mounted []string
	for _, s := range v.servers {
		if s.Backup.Mount == "/" {
			local = append(local, s.subject)
		} else if s.Backup.Mount != "" {
			mounted = append(mounted, s.subject)
		}
	}
	if len(local) > 0 && len(mounted) > 0 {
		v.Check("backup", "cluster").Add(finding.Warning, "--backup-dir is on the root file system of "+some(local)+", but on a mount of "+some(mounted),
			"if it is a bare mount point, mount its file system and list that in /etc/fstab")
	}
}
