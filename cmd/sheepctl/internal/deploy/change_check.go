package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/cmd/internal/finding"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
)

// staged is where the new file waits.
func (c *change) staged() string { return c.host.stage + "/" + string(c.role) + ".yaml" }

// check copies the new file to the machine, and lets the installed program judge it.
func (c *change) check(ctx context.Context) error {
	h := c.host
	if err := h.makeStage(ctx); err != nil {
		return err
	}
	err := h.write(context.WithoutCancel(ctx), c.staged(), c.newText) // or it could follow the cleanup
	if err != nil || !c.restarts() {
		return err
	}
	if err := c.checkUnit(ctx); err != nil {
		return err
	}
	after, err := c.examine(ctx, c.staged())
	if err != nil {
		return err
	}
	before, err := c.examine(ctx, c.role.Config())
	if invalid := errors.As(err, &invalidFile{}); err != nil && !invalid {
		return err
	}
	c.broken = err != nil && c.running == ""
	var errs []error
	for _, f := range after {
		text := setting.Mask("", fmt.Sprintf("%s (%s): %s; %s", f.Check, f.Subject, f.Message, f.Remedy))
		switch {
		case !c.causes(f, before):
		case f.Status == finding.Failed:
			errs = append(errs, fmt.Errorf("%s: failed: %s", h.label, printable(text)))
		case f.Status == finding.Warning && f.Check != "setting": // warnOfPlacement has named those
			h.say("warning: %s", text)
		}
	}
	return errors.Join(errs...)
}

// causes reports whether a finding is due to the change. The running service holds its own ports.
func (c *change) causes(f finding.Finding, before []finding.Finding) bool {
	if key := strings.TrimPrefix(f.Subject, "--"); f.Check == "port" {
		port := func(address string) string { return address[strings.LastIndex(address, ":")+1:] }
		return port(setting.Value(c.old, key)) != port(setting.Value(c.next, key))
	}
	return !slices.ContainsFunc(before, func(old finding.Finding) bool {
		return old.Check == f.Check && old.Subject == f.Subject && old.Status == f.Status
	})
}

// invalidFile is returned for a configuration file with which the daemon would not start.
type invalidFile struct{ error }

// examine runs `shepherd check`, which exits with 1 after a report and with 2 for invalid settings.
func (c *change) examine(ctx context.Context, file string) ([]finding.Finding, error) {
	h := c.host
	out, err := h.output(ctx, h.bin+"/shepherd", "check", "--mode", string(c.role), "--config", file, "-o", "json")
	failure := exitOf(err).failure
	if err != nil && failure.Code != 1 && failure.Code != 2 {
		return nil, err
	}
	var report finding.Report
	if json.Unmarshal([]byte(out), &report) == nil {
		return report.Findings, nil
	}
	if version, err := h.installed(ctx); err == nil && version == "" {
		return nil, fmt.Errorf("%s: its release cannot check settings: run `sheepctl cluster upgrade` first", h.label)
	}
	out = strings.NewReplacer("shepherd: ", "", file+": ", "", "\n", "\n  ").Replace(printable(failure.Message))
	return nil, invalidFile{fmt.Errorf("%s: the %s would not start: %s", h.label, c.role, setting.Mask("", out))}
}

// checkUnit refuses a change that the service would ignore, because flags and variables override its file.
func (c *change) checkUnit(ctx context.Context) error {
	out, errUnit := c.systemctl(ctx, "show", "--value", "-p", "ExecStart", "-p", "Environment", "-p", "UnitFileState")
	pid, errPID := c.mainPID(ctx)
	if err := cmp.Or(errUnit, errPID); err != nil {
		return err
	}
	environ, err := c.host.read(ctx, "/proc/"+pid+"/environ")
	if err != nil {
		return err
	}
	words := strings.FieldsFunc(out, func(r rune) bool { return strings.ContainsRune(" \n=\"", r) })
	for variable := range strings.SplitSeq(environ, "\x00") {
		name, _, _ := strings.Cut(variable, "=")
		words = append(words, name)
	}
	if c.running == "" && slices.Contains(words, "disabled") {
		return fmt.Errorf("%s: %s is stopped and disabled, so its new settings cannot be tested: start it, or leave the machine out", c.host.label, c.role.Unit())
	}
	if !slices.Contains(words, c.role.Config()) {
		return fmt.Errorf("%s: %s does not read %s; see `systemctl cat %[2]s` there", c.host.label, c.role.Unit(), c.role.Config())
	}
	for _, key := range c.keys {
		for _, override := range []string{"--" + key, "SHEPHERD_" + strings.ToUpper(strings.ReplaceAll(key, "-", "_"))} {
			if slices.Contains(words, override) {
				return fmt.Errorf("%s: %s would have no effect, because %s sets %s; remove that with `systemctl edit %[3]s` there, and restart it", c.host.label, key, c.role.Unit(), override)
			}
		}
	}
	return nil
}
