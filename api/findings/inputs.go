package findings

// inputs reports what a server is configured to use, but runs without.
func (v *verdict) inputs(s *server) {
	for _, in := range s.Server.Inputs() {
		switch c := v.check(in.Check, s.subject); {
		case in.Failed:
			c.add(Failed, in.Message, in.Remedy)
		case in.Warning:
			c.add(Warning, in.Message, in.Remedy)
		default:
			c.ok(in.Message)
		}
	}
}

// backupMounts finds a bare mount point that its server cannot know of, because it never saw the mount.
func (v *verdict) backupMounts() {
	var local, mounted []string
	for _, s := range v.servers {
		if s.Server.Backup.Mount == "/" {
			local = append(local, s.subject)
		} else if s.Server.Backup.Mount != "" {
			mounted = append(mounted, s.subject)
		}
	}
	if len(local) > 0 && len(mounted) > 0 {
		v.check("backup", "cluster").variant("mount").add(Warning, "--backup-dir is on the root file system of "+some(local)+", but on a mount of "+some(mounted),
			"if it is a bare mount point, mount its file system and list that in /etc/fstab")
	}
}
