package session

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"strings"
)

// confirm comes between the checks and the first change.
func (r *Session) confirm(ctx context.Context) error {
	switch {
	case r.Yes || r.DryRun:
	case r.Interactive && r.HasWarnings():
		defer r.Enter(r.Enter(""))
		return r.AskUser(ctx, "Accept these warnings and continue?")
	case r.HasCosts():
		return errors.New("read the warnings above; to accept them, run the command again with --yes")
	}
	return nil
}

// AskUser fails unless the user says yes.
func (o Options) AskUser(ctx context.Context, question string) error {
	word, err := o.ReadAnswer(ctx, question+" [y/N] ")
	if err == nil && word != "y" && word != "yes" {
		return errors.New("canceled")
	}
	return err
}

// ReadAnswer returns one line in lower case. It is empty if the input has ended.
func (o Options) ReadAnswer(ctx context.Context, prompt string) (string, error) {
	fmt.Fprint(o.Out, prompt)
	reply := make(chan string, 1)
	go func() { // a read from the terminal cannot be canceled
		line, _ := bufio.NewReader(o.In).ReadString('\n') // an error leaves the answer empty
		reply <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case <-ctx.Done():
		return "", ctx.Err()
	case word := <-reply:
		return word, nil
	}
}
