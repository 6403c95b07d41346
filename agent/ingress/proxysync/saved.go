package proxysync

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/bootid"
	"github.com/shepherd-project/shepherd/api/base/atomicfile"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// savedTable lets the next agent restart or replace the proxy without a server. It is not used
// after a reboot: its endpoints' addresses may belong to other pods by then.
//
// The file is a journal: a savedTable, and then a routetable.Patch on each line. An agent that stops leaves no
// patches, because earlier releases take such a file for unreadable.
type savedTable struct {
	BootID string            `json:"bootID"`
	Table  *routetable.Table `json:"table"`
	Ports  []netip.AddrPort  `json:"ports"` // that were open
}

func (s *Syncer) savedPath() string { return filepath.Join(s.cfg.Dir, "table.json") }

// load takes the previous agent's table, and returns the ports that its proxy had.
func (s *Syncer) load() []netip.AddrPort {
	data, err := os.ReadFile(s.savedPath())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var saved savedTable
	if err == nil {
		saved, err = replay(data)
	}
	boot, bootErr := bootid.Read()
	if err = errors.Join(err, bootErr); err != nil {
		s.cfg.Logger.Warn("the saved ingress routing table is unreadable: the proxy is not supervised until a server responds", "error", err)
		return nil
	}
	if saved.BootID != boot || saved.Table == nil {
		return nil
	}
	if saved.Table.Version <= routetable.Version {
		s.table = saved.Table
	}
	return saved.Ports
}

// replay fails for a journal that was cut off, since its last change is unknown.
func replay(journal []byte) (saved savedTable, err error) {
	decoder := json.NewDecoder(bytes.NewReader(journal))
	err = decoder.Decode(&saved)
	for err == nil && decoder.More() {
		var patch routetable.Patch
		if err = decoder.Decode(&patch); err == nil {
			saved.Table, err = patch.Apply(saved.Table)
		}
	}
	return saved, err
}

// saveIsDue lets changes of endpoints collect, but not those of routes: the next agent gives the saved
// table to the proxy, and an outdated one would undo a refusal or a redirect.
func (s *Syncer) saveIsDue(table *routetable.Table) bool {
	return time.Since(s.savedAt) >= syncInterval/2 || s.saved.Table == nil || !routetable.SameRoutes(table, s.saved.Table)
}

func (s *Syncer) save(table *routetable.Table) {
	ports := s.sockets.addresses()
	last, samePorts := s.saved.Table, slices.Equal(ports, s.saved.Ports)
	if table == last && samePorts {
		return
	}
	s.saved, s.savedAt = savedTable{Table: table, Ports: ports}, time.Now()
	appendable := s.journalSpace > 0 && samePorts && len(table.Listeners) > 0
	if !appendable || s.appendPatch(routetable.Diff(last, table)) != nil { // compact reports a fault that lasts
		s.compact()
	}
}

func (s *Syncer) appendPatch(patch *routetable.Patch) error {
	data, err := json.Marshal(patch)
	if err != nil {
		return err
	}
	file, err := os.OpenFile(s.savedPath(), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	n, err := file.Write(append([]byte("\n"), data...))
	s.journalSpace -= n
	return errors.Join(err, file.Close())
}

// compact replaces the journal by its last table.
func (s *Syncer) compact() {
	s.journalSpace = 0
	if s.saved.Table == nil {
		return
	}
	if err := s.write(s.saved); err != nil {
		s.cfg.Logger.Error("cannot save the ingress routing table: the next agent needs a server to restart the proxy", "error", err)
		_ = os.Remove(s.savedPath()) // an outdated table is worse than none; the error above is the cause
	}
}

func (s *Syncer) write(saved savedTable) (err error) {
	if len(saved.Table.Listeners) == 0 {
		if err := os.Remove(s.savedPath()); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	if saved.BootID, err = bootid.Read(); err != nil {
		return err
	}
	data, err := json.Marshal(saved)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(s.cfg.Dir, 0o700); err != nil {
		return err
	}
	if err := atomicfile.Replace(s.savedPath(), data, 0o600); err != nil {
		return err
	}
	s.journalSpace = len(data)
	return nil
}
