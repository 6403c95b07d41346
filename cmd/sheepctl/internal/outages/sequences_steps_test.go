//go:build linux

package outages

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/restore"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
)

// sequenceStep is an operation, with the fault that it responds to.
type sequenceStep struct {
	name string
	run  func(*sequence) error
	// restores may cost rows, or ask. chooses takes older data on purpose.
	restores, chooses bool
}

var sequenceSteps = []sequenceStep{
	{name: "back up", run: (*sequence).backUpAll},
	{name: "move", run: (*sequence).moveAway},
	{name: "move and erase", run: (*sequence).moveAndErase},
	{name: "replicate", run: (*sequence).replicateLocal},
	{name: "replace", run: (*sequence).replaceHome},
	{name: "rehearse", run: (*sequence).rehearse},
	{name: "rehearse and stop", run: (*sequence).rehearseAndStop},
	{name: "return", run: (*sequence).bringBack},
	{name: "delete the claim and undo", run: (*sequence).undoClaimDeletion},
	{name: "delete the namespace and undo", run: (*sequence).undoNamespaceDeletion},
	{name: "restore older data", run: (*sequence).restoreOlderData, chooses: true},
	{name: "make the claim again", run: (*sequence).makeClaimAgain, chooses: true},
	{name: "restore an earlier namespace", run: (*sequence).restoreEarlierNamespace, chooses: true},
	{name: "restore the namespace", run: (*sequence).restoreLastNamespace, restores: true},
	{name: "delete the namespace and replace its machine and restore it", run: (*sequence).restoreNamespaceOnSuccessor, restores: true},
	{name: "restore", run: (*sequence).restoreServer, restores: true},
	{name: "restore onto the spare", run: (*sequence).restoreOntoSpare, restores: true},
	{name: "restore without a disk", run: (*sequence).restoreWithoutDisk, restores: true},
	{name: "restore without a machine", run: (*sequence).restoreWithoutMachine, restores: true},
	{name: "lose a machine and replace it", run: (*sequence).loseAndReplace, restores: true},
	{name: "lose a machine and restore", run: (*sequence).loseAndRestore, restores: true},
	{name: "cut off a machine and restore", run: (*sequence).cutOffAndRestore, restores: true},
	{name: "return and restore", run: (*sequence).returnAndRestore, restores: true},
	{name: "return and restore without the heir", run: (*sequence).returnAndRestoreWithoutHeir, restores: true},
	{name: "restore the first backup", run: (*sequence).restoreFirstBackup, restores: true},
	{name: "lose all machines", run: (*sequence).loseAll, restores: true},
}

// lastSteps end a sequence, so that it tests a decision.
var lastSteps = []string{
	"restore", "restore", "restore onto the spare", "restore onto the spare", "restore the namespace",
	"restore without a disk", "lose a machine and restore", "return and restore",
}

func (s *sequence) backUpAll() error { return errors.Join(s.backUp(), s.saveState()) }

func (s *sequence) isReplicated() bool {
	_, v := s.stateOf(s.pod())
	return replica.Is(v)
}

func (s *sequence) moveAway() error {
	if s.isReplicated() {
		return nil
	}
	others := slices.DeleteFunc(s.workers(), func(name string) bool {
		return name == s.home().name || s.call("GET", "/api/v1/nodes/"+name+"/proxy/healthz", nil, nil) != nil
	})
	if len(others) == 0 {
		return s.move()
	}
	return s.client().Move(s.ctx, s.claim(), others[s.random.IntN(len(others))], false)
}

func (s *sequence) moveAndErase() error {
	_, original := s.stateOf(s.pod())
	if err := s.moveAway(); err != nil || replica.Is(original) {
		return err
	}
	defer time.Sleep(3 * time.Second)
	return s.typeCommand(volumemove.EraseCommand(original.Name))
}

func (s *sequence) replicateLocal() error {
	if s.isReplicated() {
		return nil
	}
	return s.replicate()
}

// replaceHome leaves alone the only up-to-date copy of a replicated volume, which the command would refuse to drain.
func (s *sequence) replaceHome() error {
	_, v := s.stateOf(s.pod())
	if r, err := replica.Of(v); err == nil && !r.Redundant() {
		return nil
	}
	return s.replace()
}

// rehearse restores onto spare machines of the same network, and leaves them running.
func (s *sequence) rehearse() error {
	s.Logf("the rehearsal: %v", s.restoreOntoNewSpare(s.options("restore")))
	time.Sleep(3 * time.Second)
	return nil
}

// restoreOntoNewSpare rehearses on blank machines. A replicated claim needs two workers.
func (s *sequence) restoreOntoNewSpare(options session.Options) error {
	s.stopSpare()
	s.spare = []*host{s.site.addHost("", layout.Server), s.site.addHost("", layout.Agent)}
	if s.isReplicated() || s.class == replica.Class {
		s.spare = append(s.spare, s.site.addHost("", layout.Agent))
	}
	for _, h := range s.spare {
		h.isSpare.Store(true)
		h.rehearses.Store(true)
	}
	return s.rehearseOnSpare(options)
}

func (s *sequence) rehearseOnSpare(options session.Options) error {
	return restore.Run(s.ctx, s.onSpare(options), restore.Options{
		File: s.savedState(), Origin: s.savedState(), Kubeconfig: s.rehearsalKubeconfig(), Rehearse: true,
	})
}

// onSpare replaces the machines of the options.
func (s *sequence) onSpare(options session.Options) session.Options {
	options.Servers, options.Workers = []string{s.spare[0].name}, nil
	for _, h := range s.spare[1:] {
		options.Workers = append(options.Workers, h.name)
	}
	return options
}

func (s *sequence) rehearsalKubeconfig() string { return filepath.Join(s.dir, "laptop", "rehearsal") }

func (s *sequence) rehearseAndStop() error {
	defer s.stopSpare()
	return s.rehearse()
}

func (s *sequence) stopSpare() {
	for _, h := range s.spare {
		if h.role == layout.Server {
			h.stop()
		} else {
			h.shutDown()
		}
	}
}

// bringBack boots the workers that were lost.
func (s *sequence) bringBack() error {
	for _, m := range s.allMachines() {
		if h := s.site.host(m.name); h.away.Load() {
			h.boot()
		}
	}
	time.Sleep(5 * time.Second)
	return nil
}

// bringBackNodes leaves those off that a command has removed.
func (s *sequence) bringBackNodes() {
	for _, m := range s.allMachines() {
		if h := s.site.host(m.name); h.away.Load() && s.call("GET", "/api/v1/nodes/"+m.name, nil, nil) == nil {
			h.boot()
		}
	}
	time.Sleep(5 * time.Second)
}

func (s *sequence) restoreOlderData() error {
	claim, _ := s.stateOf(s.pod())
	catalog, err := s.Catalog(s.ctx)
	if err != nil {
		return err
	}
	own := volumebackup.OfClaim(catalog, claim)
	if len(own) == 0 {
		own = catalog
	}
	return s.replaceVolume(own[s.random.IntN(len(own))].Snapshot)
}

// makeClaimAgain begins with an empty volume. Its first backup lets later steps lose it.
func (s *sequence) makeClaimAgain() error {
	if err := s.deleteClaim(); err != nil {
		return err
	}
	if !s.writes(time.Minute) {
		return errors.New("the pod does not run on the new claim")
	}
	return s.backUp()
}

func (s *sequence) restoreEarlierNamespace() error {
	s.chosenState = 0
	defer func() { s.chosenState = len(s.savedAt) - 1 }()
	if err := s.deleteAndSettle(); err != nil {
		return err
	}
	return s.restoreNamespaceAt(s.savedAt[0])
}

func (s *sequence) deleteAndSettle() error {
	defer time.Sleep(5 * time.Second)
	return s.deleteNamespace()
}

func (s *sequence) restoreLastNamespace() error {
	s.chosenState = len(s.savedAt) - 1
	if err := s.deleteAndSettle(); err != nil {
		return err
	}
	return s.restoreNamespaceAt(time.Time{})
}

// restoreNamespaceOnSuccessor needs the kept volume to move with its machine.
func (s *sequence) restoreNamespaceOnSuccessor() error {
	if s.isReplicated() {
		return s.restoreLastNamespace()
	}
	home := s.home().name
	s.chosenState = len(s.savedAt) - 1
	if err := s.deleteAndSettle(); err != nil {
		return err
	}
	if err := s.replaceNode(home); err != nil {
		return err
	}
	return s.restoreNamespaceAt(time.Time{})
}

// loseServer leaves a blank machine with its name.
func (s *sequence) loseServer() {
	h := s.site.host(s.firstServer())
	h.stop()
	s.check(errors.Join(os.RemoveAll(h.path(dataDir)), os.RemoveAll(filepath.Join(s.dir, "roots", h.name))))
	time.Sleep(2 * time.Second)
}

// restoreState mostly takes the newest backup of the objects.
func (s *sequence) restoreState(blank ...string) error {
	s.chosenState = len(s.savedAt) - 1
	if s.random.IntN(3) == 0 {
		s.chosenState = s.random.IntN(len(s.savedAt))
	}
	return s.repeatRestore(blank...)
}

func (s *sequence) repeatRestore(blank ...string) error {
	options := s.options("restore")
	options.Workers = append(options.Workers, blank...)
	err := s.restoreOnto(options, s.savedState(), !s.confirmsLater)
	s.addresses = []string{s.firstServer() + ":1"}
	s.useServer(s.firstServer())
	if s.confirmsLater {
		s.check(s.site.host(s.firstServer()).confirm(s.ctx))
	}
	return err
}

func (s *sequence) restoreServer() error {
	s.loseServer()
	return s.restoreState()
}

func (s *sequence) restoreOntoSpare() error {
	if s.spare == nil {
		return s.restoreServer()
	}
	s.turnToSpare()
	return s.restoreState()
}

// turnToSpare loses the server, and lists the machines of the rehearsal.
func (s *sequence) turnToSpare() {
	s.site.host(s.firstServer()).cutPower()
	s.mu.Lock()
	s.current = s.spare[0].name
	s.mu.Unlock()
	for _, h := range s.spare {
		h.isSpare.Store(false)
	}
	s.spare = nil
}

func (s *sequence) restoreWithoutDisk() error {
	m := s.home()
	s.loseServer()
	h := s.site.host(m.name)
	h.cutPower()
	m.lacksDisk.Store(true)
	h.boot()
	return s.restoreState()
}

// restoreWithoutMachine lists no successor for the machine with the data, which is only switched off.
func (s *sequence) restoreWithoutMachine() error {
	h := s.site.host(s.home().name)
	s.loseServer()
	h.cutPower()
	return s.restoreState()
}

func (s *sequence) loseAndReplace() error {
	name := s.home().name
	s.site.host(name).cutPower()
	time.Sleep(10 * time.Second)
	before := len(s.printed.String())
	if err := s.replaceNode(name); err != nil {
		return err
	}
	if offer := earlierBackup.FindStringSubmatch(s.printed.String()[before:]); offer != nil {
		s.asked++
		return s.typeCommand(offer[1])
	}
	return nil
}

var earlierBackup = regexp.MustCompile("An earlier claim with its name has one [^`]*`(sheepctl [^`]*)`")

func (s *sequence) loseAndRestore() error {
	h := s.site.host(s.home().name)
	s.loseServer()
	h.cutPower()
	return s.restoreState(s.site.addHost("", layout.Agent).name)
}

// cutOffAndRestore takes the machine with the data for lost, although its pod runs on.
func (s *sequence) cutOffAndRestore() error {
	if s.isReplicated() { // its other copy would take over
		return s.loseAndRestore()
	}
	h := s.site.host(s.home().name)
	s.loseServer()
	h.cutCable()
	return s.restoreState(s.site.addHost("", layout.Agent).name)
}

func (s *sequence) returnAndRestore() error {
	return errors.Join(s.bringBack(), s.restoreServer())
}

// returnAndRestoreWithoutHeir has the machines that were lost, and lacks the one that has had the data since.
func (s *sequence) returnAndRestoreWithoutHeir() error {
	h := s.site.host(s.home().name)
	s.loseServer()
	if err := s.bringBack(); err != nil {
		return err
	}
	h.cutPower()
	s.chosenState = 0
	return s.repeatRestore()
}

func (s *sequence) restoreFirstBackup() error {
	s.loseServer()
	s.chosenState = 0
	return s.repeatRestore()
}

func (s *sequence) loseAll() error {
	s.loseServer()
	var blank []string
	for _, name := range s.workers() {
		s.site.host(name).cutPower()
	}
	for range nodeNames {
		blank = append(blank, s.site.addHost("", layout.Agent).name)
	}
	return s.restoreState(blank...)
}
