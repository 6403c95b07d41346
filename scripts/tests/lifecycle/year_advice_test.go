package lifecycle

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/scripts/internal/checktest"
	"github.com/shepherd-project/shepherd/scripts/tests/lifecycle/internal/year"
)

const (
	// repairTimeout begins anew with each damage that is repaired.
	repairTimeout = 3 * time.Minute
	// adviceInterval is how long the operator waits before typing the same advice again.
	adviceInterval = 30 * time.Second
)

// damage is what an accident has left for the operator, who does nothing about it until `doctor` says so.
type damage struct {
	// about matches the check and subject of a finding, and advice is a part of its remedy.
	// Without them, the fix comes when no other damage is left.
	about, advice string
	// fix gets the command of the remedy that begins with the advice, if there is one. It is repeated after an error.
	fix     func(command string) error
	started bool
}

// repairCommands are typed whenever a finding offers them, whatever the accident was. So wrong advice does its harm.
var repairCommands = regexp.MustCompile("`(sheepctl (backup (now|restore-volume)|uncordon|" +
	"cluster (up -f|upgrade|promote|confirm-restore))[^`]*)`")

// restoredTime finds the time of a volume's backup in the output of each command that restores one.
var restoredTime = regexp.MustCompile(`(restoring the backup|the data|B) of (\d{4}-[0-9T:-]+Z)`)

// expectsMessage reports whether an outage is to be left alone, because it has not been told yet.
func (y *team) expectsMessage() (expects bool) {
	y.log.update(func(r *year.Record) {
		expects = slices.ContainsFunc(r.Outages, func(o year.Outage) bool {
			return o.End.IsZero() && r.Untold(o) && time.Since(o.Start) < year.Lasting
		})
	})
	return expects
}

// repair follows the advice of `doctor`, and reports whether that has led to health.
func (y *team) repair() bool {
	typed := map[string]time.Time{}
	var shown string
	for since := time.Now(); ; <-time.After(min(time.Second+time.Since(since)/5, 5*time.Second)) {
		problems, err := y.examine()
		if text := describeProblems(problems); text != shown {
			y.t.Logf("%s doctor:\n%s", time.Now().Format(time.TimeOnly), text)
			shown = text
		}
		if y.expectsMessage() && time.Since(since) < repairTimeout {
			continue
		}
		if y.repairDamage(problems) {
			since = time.Now()
			continue
		}
		if y.acceptSnapshot(problems) || y.takeBackClaim(problems) {
			since = time.Now()
			continue
		}
		for _, d := range y.damage {
			err = errors.Join(err, fmt.Errorf("the damage %q remains, which needs the advice %q", d.about, d.advice))
		}
		if command := firstCommand(problems); command != "" {
			err = errors.Join(err, fmt.Errorf("doctor still advises `%s`", command))
			if time.Since(typed[command]) > adviceInterval {
				err = errors.Join(err, y.typeAdvice(command))
				typed[command] = time.Now()
			}
		}
		if err == nil {
			err = errors.Join(y.settled(), y.log.served())
		}
		if err == nil {
			y.gaveUpRows = false
			return true
		}
		if time.Since(since) > repairTimeout {
			y.deadEnd("%v\n%s", err, shown)
			return false
		}
	}
}

// acceptSnapshot goes on with the volume on a disk that the operator has taken back to a snapshot.
// After any other accident, that command would give up rows.
func (y *team) acceptSnapshot(problems []checktest.Finding) bool {
	diverged := damage{about: "^claim pvc/", advice: "without the writes that it may lack, run "}
	for _, f := range problems {
		if _, advised := diverged.adviceIn([]checktest.Finding{f}); advised && y.gaveUpRows {
			_, err := y.enter(strings.Split(f.Remedy, "`")[1] + " --yes")
			y.gaveUpRows = err != nil
			return err == nil
		}
	}
	return false
}

// takeBackClaim gives the shop's deleted claim its kept volume, in the two steps that doctor advises.
func (y *team) takeBackClaim(problems []checktest.Finding) bool {
	for _, f := range problems {
		command := ""
		if strings.Contains(f.Remedy, "deleted by mistake, run `sheepctl patch pv") {
			command = strings.Split(f.Remedy, "`")[1]
		} else if strings.Contains(f.Remedy, "is reserved for it") {
			command = "helm upgrade shop ./shop -n shop"
		}
		if command != "" {
			_, err := y.enter(command)
			return err == nil
		}
	}
	return false
}

// repairDamage reports whether it has repaired any.
func (y *team) repairDamage(problems []checktest.Finding) bool {
	for i := range y.damage {
		d := &y.damage[i]
		command, advised := d.adviceIn(problems)
		if d.about == "" {
			advised = len(y.damage) == 1
		}
		if !advised && !d.started {
			continue
		}
		d.started = true
		if d.fix(command) == nil {
			y.damage = slices.Delete(y.damage, i, i+1)
			return true
		}
	}
	return false
}

func (d *damage) adviceIn(problems []checktest.Finding) (command string, found bool) {
	about := regexp.MustCompile(d.about)
	for _, f := range problems {
		if at := strings.Index(f.Remedy, d.advice); at >= 0 && about.MatchString(f.Check+" "+f.Subject) {
			command, _, _ = strings.Cut(f.Remedy[at:], "`")
			return command, true
		}
	}
	return "", false
}

// firstCommand leaves out the remedies of symptoms, as the text of `doctor` does.
func firstCommand(problems []checktest.Finding) string {
	for _, f := range problems {
		if match := repairCommands.FindStringSubmatch(f.Remedy); match != nil && f.CausedBy == "" {
			return match[1]
		}
	}
	return ""
}

// typeAdvice fills in what a printed command leaves to the operator.
func (y *team) typeAdvice(command string) error {
	switch {
	case strings.Contains(command, "cluster upgrade"):
		command += upgradeFlags
	case strings.Contains(command, "-f FILE"):
		y.writeClusterFile()
		command = strings.Replace(command, "FILE", "cluster.yaml", 1)
	}
	began := time.Now()
	out, err := y.enter(command)
	if newest := regexp.MustCompile(` --uid \S+`).FindString(out); err != nil && newest != "" { // it offers a choice
		out, err = y.enter(command + newest)
	}
	if offer := regexp.MustCompile(`newest ones anyway, give( --at \S+)`).FindStringSubmatch(out); err != nil && offer != nil {
		out, err = y.enter(command + offer[1])
	}
	if match := restoredTime.FindStringSubmatch(out); match != nil {
		printed, err := time.Parse(time.RFC3339, match[2])
		must(y.t, err)
		// The operator has asked for the newest backup, whatever the command took.
		y.rollBack(slices.MaxFunc([]time.Time{printed, y.lastBackup}, time.Time.Compare))
		y.lastRestore = time.Now()
	}
	waits := strings.Contains(command, "cluster replace") || strings.Contains(command, "restore-namespace")
	if err == nil && waits && !y.overlapping {
		y.succeeded(year.Success{Command: command, Span: year.Span{Start: began, End: time.Now()}})
	}
	return err
}

// examine runs `doctor`, and fails if that does.
func (y *team) examine() ([]checktest.Finding, error) {
	const doctor = "sheepctl doctor -o json 2>/dev/null"
	began := time.Now()
	out, exit := y.query(doctor)
	var report struct{ Findings []checktest.Finding }
	if err := json.Unmarshal([]byte(out), &report); err != nil {
		return nil, errors.Join(exit, err)
	}
	problems := slices.DeleteFunc(report.Findings, func(f checktest.Finding) bool { return f.Status == "ok" })
	if exit != nil {
		return problems, errors.New("doctor fails")
	}
	y.succeeded(year.Success{Command: doctor, Diagnosis: true, Span: year.Span{Start: began, End: time.Now()}})
	return problems, nil
}

func describeProblems(problems []checktest.Finding) string {
	var text strings.Builder
	for _, f := range problems {
		switch {
		case f.Check == "dns-upstream": // the lab has no DNS server
		case f.CausedBy == "":
			fmt.Fprintf(&text, "%s %s %s: %s %s => %s\n", f.Status, f.Check, f.Subject, f.Message, f.Detail, f.Remedy)
		case f.Status == "failed":
			fmt.Fprintf(&text, "  %s %s: %s\n", f.Check, f.Subject, f.Message)
		}
	}
	return text.String()
}
