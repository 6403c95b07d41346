package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/shepherd-project/shepherd/api/base/atomicfile"
)

// stateFormat is the format of what the agent keeps in its directories. Raise it with
// any change that earlier versions cannot read: they take pods whose records they do not
// understand for leftovers, and kill them.
const stateFormat = 1

// formatFile holds the format. Versions before the first that has it write none.
func (c *Config) formatFile() string { return filepath.Join(c.DataDir, "agent", "format") }

func (c *Config) heldClaimsFile() string {
	return filepath.Join(c.DataDir, "agent", "held-claims.json")
}

func (c *Config) deletedPodsDir() string { return filepath.Join(c.DataDir, "deleted-pods") }

// checkFormat refuses what a newer version has written.
func (c *Config) checkFormat() error {
	text, err := atomicfile.Read(c.formatFile())
	if errors.Is(err, fs.ErrNotExist) || err == nil && text == "" { // a crash of the machine may empty the file
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the format of the agent's state: %w", err)
	}
	format, err := strconv.Atoi(text)
	switch {
	case err != nil:
		return fmt.Errorf("%s must hold a number, not %.20q: remove it if no newer version has run on this machine", c.formatFile(), text)
	case format > stateFormat:
		return fmt.Errorf("a newer version of shepherd has run on this machine: its state has format %d, and this version supports up "+
			"to %d and would kill the pods. Start the newer version again. To downgrade to this one, first run `shepherd cleanup` with "+
			"the newer one: it stops all pods of this machine", format, stateFormat)
	}
	return nil
}

// writeFormat records that the state has this version's format from now on.
func (c *Config) writeFormat() error {
	text := strconv.Itoa(stateFormat) + "\n"
	if data, err := os.ReadFile(c.formatFile()); err == nil && string(data) == text {
		return nil
	}
	if err := atomicfile.Write(c.formatFile(), []byte(text), 0o600); err != nil {
		return fmt.Errorf("write the format of the agent's state: %w", err)
	}
	return nil
}
