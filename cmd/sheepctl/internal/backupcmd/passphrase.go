package backupcmd

import (
	"bytes"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"
	"golang.org/x/term"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/cluster/backup"
)

// errNoPassphrase is returned when one is needed and there is nobody to ask.
var errNoPassphrase = errors.New("the backup is encrypted: give --passphrase-file, or run this on a terminal")

// PassphraseFlags say where a backup's passphrase comes from.
type PassphraseFlags struct {
	// File is --passphrase-file.
	File string
	// None is --no-encryption, which a command that saves a backup adds itself.
	None bool
}

// AddFlags adds --passphrase-file.
func (p *PassphraseFlags) AddFlags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&p.File, "passphrase-file", "", "File with the passphrase: its first line that is not blank or a comment (default: ask on the terminal)")
}

// Read returns the passphrase for a new backup, or nil where none is wanted.
func (p *PassphraseFlags) Read(streams genericiooptions.IOStreams, twice bool) ([]byte, error) {
	switch {
	case p.None && p.File != "":
		return nil, errors.New("--no-encryption cannot be combined with --passphrase-file")
	case p.None:
		return nil, nil
	case p.File == "" && !term.IsTerminal(int(os.Stdin.Fd())):
		return nil, errors.New("a backup holds the cluster's keys and Secrets: give --passphrase-file to encrypt it, or --no-encryption to save it unencrypted")
	}
	given, err := p.get(streams, twice)
	if err != nil {
		return nil, err
	}
	if given.Note != "" {
		fmt.Fprintf(streams.ErrOut, "Note: %s.\n", given.Note)
	}
	return given.Secret, given.Validate()
}

// readFor returns the passphrase of a backup that exists, none for a plain one.
func (p *PassphraseFlags) readFor(h backup.Header, streams genericiooptions.IOStreams) (backup.Passphrase, error) {
	switch {
	case h.Encryption == nil:
		return backup.Passphrase{}, nil
	case p.File == "" && !term.IsTerminal(int(os.Stdin.Fd())):
		return backup.Passphrase{}, errNoPassphrase
	}
	return p.get(streams, false)
}

func (p *PassphraseFlags) get(streams genericiooptions.IOStreams, twice bool) (backup.Passphrase, error) {
	if p.File != "" {
		return backup.LoadPassphrase(p.File)
	}
	typed, err := ask(streams, twice)
	return backup.ParsePassphrase(typed), err
}

func ask(streams genericiooptions.IOStreams, twice bool) ([]byte, error) {
	one := func(prompt string) ([]byte, error) {
		fmt.Fprint(streams.ErrOut, prompt)
		text, err := term.ReadPassword(int(os.Stdin.Fd()))
		fmt.Fprintln(streams.ErrOut)
		return text, err
	}
	secret, err := one("Passphrase of the backup: ")
	if err != nil {
		return nil, fmt.Errorf("read the passphrase: %w", err)
	}
	if len(secret) == 0 {
		return nil, errors.New("the passphrase is empty")
	}
	if !twice {
		return secret, nil
	}
	again, err := one("Repeat the passphrase: ")
	if err != nil {
		return nil, fmt.Errorf("read the passphrase: %w", err)
	}
	if !bytes.Equal(secret, again) {
		return nil, errors.New("the passphrases differ")
	}
	return secret, nil
}
