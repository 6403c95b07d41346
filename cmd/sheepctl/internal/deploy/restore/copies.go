package restore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/replica/drbdhost"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/transfer"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// A restore reads the disks of the listed machines over SSH, so an agent may be stopped.

// localDirFile is where an agent records which disk has its local volumes, and their names.
const localDirFile = "/agent/local-volumes.json"

// mountTable has the lines of a machine's mountinfo.
type mountTable []mount

type mount struct{ root, point, source string }

func parseMounts(text string) (table mountTable) {
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		separator := slices.Index(fields, "-")
		if separator >= 5 && separator+2 < len(fields) {
			table = append(table, mount{unescape.Replace(fields[3]), unescape.Replace(fields[4]), fields[separator+2]})
		}
	}
	return table
}

// hasUserOf reports whether a pod has a copy mounted.
func (t mountTable) hasUserOf(d *volumemove.Directory) bool {
	return slices.ContainsFunc(t, func(m mount) bool {
		if !strings.Contains(m.point, "/volumes/") {
			return false
		}
		if d.Replica == nil {
			return strings.HasSuffix(m.root, "/"+d.Volume)
		}
		return m.source == (&replica.Record{Port: d.Replica.Port}).Device()
	})
}

// copiesOn returns what the agent itself would list.
func copiesOn(ctx context.Context, s *machine.Service) (volumemove.Copies, error) {
	if s.Host.EndedRehearsal != "" {
		return volumemove.Copies{}, nil
	}
	local, errLocal := directoriesIn(ctx, s, transfer.VolumeDirOn(s))
	replicated, errReplicated := replicatedCopies(ctx, s)
	mountinfo, errMounts := s.Host.Read(ctx, "/proc/self/mountinfo")
	record, errRecord := s.Host.Read(ctx, s.DataDir()+localDirFile)
	if err := errors.Join(errLocal, errReplicated, errMounts, errRecord); err != nil {
		return volumemove.Copies{}, err
	}
	table := parseMounts(mountinfo)
	problem, hidden := missingDisk(record, s.DataDir(), local, table, func() string {
		inode, _ := s.Host.Output(ctx, "stat", "--dereference", "--format=%i", transfer.VolumeDirOn(s)) // it may be missing
		return inode
	})
	if problem != "" { // a mount point may hide old directories
		local = nil
	}
	all := slices.Concat(local, replicated)
	for i := range all {
		all[i].Observe(table.hasUserOf(&all[i]), s.Host.Now())
	}
	return volumemove.Copies{Directories: all, Problem: problem, Hidden: hidden}.Of(s.Name()), nil
}

// missingDisk compares the local volumes with the agent's record of them. It says what to mount, or returns "".
func missingDisk(
	text, dataDir string, found []volumemove.Directory, table mountTable, inode func() string,
) (problem string, hidden []string) {
	var record struct {
		Identity string // it ends with the directory's inode
		Volumes  []string
		Mount    struct{ Source, Point string }
	}
	if json.Unmarshal([]byte(text), &record) != nil || len(record.Volumes) == 0 {
		return "", nil // the agent also starts anew without a record
	}
	isFound := func(volume string) bool {
		return slices.ContainsFunc(found, func(d volumemove.Directory) bool { return d.Volume == volume })
	}
	isMounted := slices.ContainsFunc(table, func(m mount) bool { return m.point == record.Mount.Point })
	otherwise := ", or remove " + dataDir + localDirFile + " there if the volumes are lost"
	hasLostMount := record.Mount.Point != "" && !isMounted && len(table) > 0
	switch {
	case hasLostMount && !strings.HasSuffix(record.Identity, " "+inode()): // the disk may have another mount point now
		return fmt.Sprintf("mount %s on %s", record.Mount.Source, record.Mount.Point) + otherwise, record.Volumes
	case !slices.ContainsFunc(record.Volumes, isFound):
		return "mount the disk of " + dataDir + "/local-volumes" + otherwise, record.Volumes
	}
	return "", nil
}

func directoriesIn(ctx context.Context, s *machine.Service, dir string) ([]volumemove.Directory, error) {
	h := s.Host
	return volumemove.ListDirectories(s.Name(),
		func(name string) ([]string, error) { return machine.Query(ctx, h, remote.List, dir+"/"+name) },
		func(name string) (string, error) { return h.Read(ctx, dir+"/"+name) },
		func(name string) (string, error) { return h.Output(ctx, "readlink", dir+"/"+name) })
}

// replicatedCopies takes the size of a copy without a label from its file.
func replicatedCopies(ctx context.Context, s *machine.Service) ([]volumemove.Directory, error) {
	dir := s.DataDir() + "/" + drbdhost.Dir
	all, err := directoriesIn(ctx, s, dir)
	for _, d := range volumemove.AsReplicas(all) {
		if d.Erased || d.Replica.Size > 0 {
			continue
		}
		size, errSize := s.Host.Output(ctx, "stat", "--format=%s", dir+"/"+d.Volume+"/data")
		if errSize != nil && !machine.FailedThere(errSize) {
			return nil, errSize
		}
		d.Replica.Size, _ = strconv.ParseInt(size, 10, 64) // without a size, no command is offered for it
	}
	return all, err
}

// readDisks covers the listed machines. A lost node has no directories.
func (t *volumeRestore) readDisks(ctx context.Context) (err error) {
	t.disks = newDisks(t.saved, t.backup.Header)
	t.x.HasAsked = t.disks.hasAsked
	for old := range t.x.Heirs {
		t.disks.byNode[old] = volumemove.Copies{}
	}
	for _, s := range t.Hosts.Agents() {
		copies, err := copiesOn(ctx, s)
		if err != nil {
			return err
		}
		t.disks.byNode[s.Name()] = copies
	}
	t.disks.handovers, err = t.x.Handovers(ctx)
	return err
}

// reconnectTimeout is enough for an agent that runs to find the restored servers.
const reconnectTimeout = 20 * time.Second

// askAgents covers the other nodes. It waits longer than reconnectTimeout only while a claim's directory is not found.
func (t *volumeRestore) askAgents(ctx context.Context, claims []transfer.LocalVolume) error {
	d := t.disks
	began := time.Now()
	// After the timeout, a node stays unseen, and the result says so.
	_ = t.Await(ctx, min(t.Timeout, keeperTimeout), 1, func() error {
		nodes, silent := t.Nodes(ctx)
		for _, node := range nodes {
			if d.hasAsked(node.Name) {
				continue
			}
			if t.Ping(ctx, node.Name) != nil {
				silent = fmt.Errorf("node %s has not listed its volumes", node.Name)
			} else if copies, err := t.x.AgentAPI().Copies(ctx, node.Name); err == nil {
				d.byNode[node.Name] = copies
			}
		}
		lacksData := slices.ContainsFunc(claims, func(v transfer.LocalVolume) bool { return d.locate(v).Newest == nil })
		mayYetReconnect := len(claims) > 0 && time.Since(began) < reconnectTimeout
		if lacksData || mayYetReconnect {
			return silent
		}
		return nil
	})
	return ctx.Err()
}
