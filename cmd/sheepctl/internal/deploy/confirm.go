package deploy

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"strings"
)

// about gives the warning unless there are no names. They are its first argument.
func about(names []string, warn func(string, ...any), text string, args ...any) {
	if len(names) > 0 {
		warn(text, append([]any{some(names)}, args...)...)
	}
}

// confirm comes between the checks and the first change.
func (r *run) confirm(ctx context.Context) error {
	switch {
	case r.Yes || r.DryRun:
	case r.Interactive && r.hasWarnings():
		defer r.enter(r.enter(""))
		return r.AskUser(ctx, "Accept these warnings and continue?")
	case r.hasCosts():
		return errors.New("read the warnings above; to accept them, run the command again with --yes")
	}
	return nil
}

// AskUser fails unless the user says yes.
func (o Options) AskUser(ctx context.Context, question string) error {
	fmt.Fprint(o.Out, question+" [y/N] ")
	reply := make(chan string, 1)
	go func() { // a read from the terminal cannot be canceled
		line, _ := bufio.NewReader(o.In).ReadString('\n') // an error leaves the answer no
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

// collect returns the names of the items that count.
func collect[T any](items []T, name func(T) (name string, counts bool)) (names []string) {
	for _, item := range items {
		if text, counts := name(item); counts {
			names = append(names, text)
		}
	}
	return names
}
