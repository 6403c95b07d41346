package deploy

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"strings"
)

// cost notes a loss that needs the user's consent.
func (r *run) cost(format string, args ...any) {
	r.costs++
	r.say("warning: "+format, args...)
}

// confirm comes between the checks and the first change.
func (r *run) confirm(ctx context.Context) error {
	switch {
	case r.costs == 0 || r.Yes || r.DryRun:
		return nil
	case !r.Interactive:
		return errors.New("read the warnings above; to accept them, run the command again with --yes")
	}
	fmt.Fprint(r.Out, "Accept these warnings and continue? [y/N] ")
	reply := make(chan string, 1)
	go func() { // a read from the terminal cannot be canceled
		line, _ := bufio.NewReader(r.In).ReadString('\n') // an error leaves the answer no
		reply <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case word := <-reply:
		if word != "y" && word != "yes" {
			return errors.New("canceled")
		}
		return nil
	}
}

// some lists the first few names.
func some(names []string) string {
	const most = 8
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}

func unfinished(err error) error {
	return fmt.Errorf("%w\nRepair this and run the same command again; it continues where it stopped", err)
}
