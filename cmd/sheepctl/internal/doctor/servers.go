package doctor

import (
	"fmt"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/finding"
)

const (
	day = 24 * time.Hour
	// caWarning is far less than the years that are left when a CA renews itself.
	caWarning = 90 * day
	// manualBackupAge is how old the last backup may be without a schedule.
	manualBackupAge = 7 * day
)

func (v *verdict) quorum() {
	voters, healthy := 0, 0
	for _, m := range v.status.Members {
		if m.Role != wire.RoleNonvoter {
			if voters++; m.Healthy {
				healthy++
			}
		}
	}
	c := v.Check("quorum", "cluster")
	text := fmt.Sprintf("%s leads; %d of %d voters are healthy", v.status.Leader, healthy, voters)
	switch {
	case v.status.Leader == "":
		c.Add(finding.Failed, "there is no leader", v.status.Message)
	case voters < 3:
		c.Add(finding.Warning, text+": losing one stops the cluster", "add servers until there are three: shepherd --mode server --join")
	case healthy <= voters/2+1:
		c.Add(finding.Warning, text+": losing another stops the cluster", "repair the unhealthy servers")
	default:
		c.OK(text)
	}
	for _, warning := range v.status.Warnings {
		c.Add(finding.Warning, warning, "stop that server, or empty its data directory and join it again")
	}
}

func (v *verdict) links() {
	for i, s := range v.status.Servers {
		subject := v.servers[i].subject
		var reached, missed []string
		for _, peer := range v.status.Members {
			if s.Reaches[peer.Name] {
				reached = append(reached, peer.Name)
			} else if peer.Name != s.Name {
				missed = append(missed, fmt.Sprintf("%s (%s)", peer.Name, peer.Address))
			}
		}
		switch c := v.Check("server-links", subject); {
		case s.Error != "":
			v.unknown(subject, v.servers[i].err, "server-links")
		case len(missed) > 0:
			c.Add(finding.Failed, "does not reach "+some(missed), "start those servers if they are down; otherwise check routes, MTU and firewalls for that TCP port, in both directions")
		case len(reached) > 0:
			c.OK("reaches " + some(reached))
		}
	}
}

func (v *verdict) server(s *server, m wire.Member) {
	switch c := v.Check("server", s.subject); {
	case !m.Healthy:
		c.Add(finding.Failed, m.Detail, "check its links, and on its machine: systemctl status shepherd-server; journalctl -u shepherd-server")
	case m.Role == wire.RoleNonvoter:
		c.Add(finding.Warning, "is not a voter", "sheepctl cluster promote "+m.Name)
	default:
		c.OK(fmt.Sprintf("healthy %s, applied index %d", m.Role, m.AppliedIndex))
	}
	v.common(s.machine, s.Diagnosis)
	v.inputs(s)
	v.repairs(s)
	switch {
	case s.err != nil:
		v.unknown(s.subject, s.err, "fsync", "disk-space")
		return
	case s.Disk.Error != "":
		v.Check("fsync", s.subject).Add(finding.Failed, s.Disk.Error, "check that the disk of --data-dir is writable and not full: df; dmesg")
	default:
		v.Fsync(s.subject, s.Disk.MedianSync, s.Disk.WorstSync)
		v.DiskSpace(s.subject, s.Disk.FreeBytes)
	}
	if s.CA.NotAfter.Sub(v.clusterTime()) < caWarning {
		v.Check("certificate", s.subject).Add(finding.Warning, "its CA certificate expires on "+s.CA.NotAfter.Format(time.DateOnly), "look for CA renewal errors in its log")
	}
}

func (v *verdict) backups() {
	var scheduled, downloaded time.Time
	var interval time.Duration
	var silent, unscheduled []string
	for _, s := range v.servers {
		b := s.Backup
		if b.Error != "" && !slices.ContainsFunc(s.Inputs(), func(in wire.InputDiagnosis) bool { return in.Message == b.Error }) {
			v.Check("backup", s.subject).Add(finding.Failed, b.Error, "check that --backup-dir is mounted and readable")
		}
		if s.err != nil || b.Error != "" {
			silent = append(silent, s.subject)
		} else if b.Interval == 0 {
			unscheduled = append(unscheduled, s.subject)
		}
		interval, scheduled, downloaded = max(interval, b.Interval), later(scheduled, b.Scheduled), later(downloaded, b.Downloaded)
	}
	if v.backupSchedule(v.clusterTime().Sub(downloaded) <= manualBackupAge) && interval == 0 {
		return
	}
	last, limit, kind, status := downloaded, manualBackupAge, "downloaded", finding.Warning
	remedy := "turn scheduled backups on with `sheepctl backup schedule --interval 6h`, or run `sheepctl backup save FILE`"
	if interval > 0 {
		last, limit, kind, status = scheduled, 2*interval+time.Minute, "scheduled", finding.Failed
		remedy = "the leader's log says why scheduled backups fail; meanwhile run `sheepctl backup save FILE`"
	}
	c, age := v.Check("backup", "cluster"), max(v.clusterTime().Sub(last), 0)
	text := fmt.Sprintf("the last %s backup is %v old", kind, age.Round(time.Second))
	if last.IsZero() {
		text = "no " + kind + " backup is known"
	}
	switch {
	case age <= limit:
		c.OK(text)
	case len(silent) > 0:
		c.Add(finding.Unknown, text+", but "+some(silent)+" could not tell", remedy)
	default:
		c.Add(status, text, remedy)
	}
	if interval == 0 && age <= limit && v.schedule.report != nil {
		c.Add(finding.Warning, "the cluster makes no scheduled backups", "turn them on with `sheepctl backup schedule --interval 6h`")
	}
	if interval > 0 && len(unscheduled) > 0 {
		c.Add(finding.Warning, "no backups go to --backup-dir while one of these leads: "+some(unscheduled),
			"replace the servers' backup settings by `sheepctl backup schedule --to DIR`, which all servers follow")
	}
	v.backupMounts()
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
