package findings

import (
	"cmp"

	"github.com/shepherd-project/shepherd/api/wire"
)

// inputFailures are the messages for the inputs that fail, by check.
var inputFailures = map[string]string{
	wire.InputBackup:    "it cannot write backups to --backup-dir",
	"audit-log":         "it cannot write its audit log",
	"oidc":              "it cannot get the signing keys of the OIDC provider",
	"data-dir":          "its data directory would not outlast a restart",
	"clone":             "a server's data directory is on two machines",
	"api-address":       "it cannot hold the API's VIP",
	"api-address-route": "the API's VIP does not lead to its owner",
}

// relayServerInputs reports what a server is configured to use, but runs without.
func relayServerInputs(v *view, out *results) {
	for _, s := range v.servers {
		for _, in := range s.Server.Reports.Inputs {
			c := out.relay(in.Check, s.subject)
			c.outdated = s.outdated
			switch {
			case in.Failed:
				message := cmp.Or(inputFailures[in.Check], "it runs without an input that it is set to use")
				c.because(in.Message).add(Failed, message, in.Remedy)
			case in.Warning:
				c.add(Warning, in.Message, in.Remedy)
			default:
				c.ok(in.Message)
			}
		}
	}
}

// judgeBackupMounts finds a bare mount point that its server cannot know of, because it never saw the mount.
func judgeBackupMounts(v *view, out *results) {
	var local, mounted []string
	for _, s := range v.servers {
		if s.Server.Backup.Mount == "/" {
			local = append(local, s.subject)
		} else if s.Server.Backup.Mount != "" {
			mounted = append(mounted, s.subject)
		}
	}
	if len(local) > 0 && len(mounted) > 0 {
		out.about("cluster").variant("mount").add(Warning, "--backup-dir is on the root file system of "+some(local)+", but on a mount of "+some(mounted),
			"if it is a bare mount point, mount its file system and list that in /etc/fstab")
	}
}
