package drill

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode"

	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/survey"
)

// MaxRounds limits Config.Rounds: the report keeps every round's timeline.
const MaxRounds = 1000

const (
	defaultInterval = 4 * time.Millisecond
	// maxInterval leaves each client a request within downTime.
	maxInterval = time.Second
)

// Config describes one drill.
type Config struct {
	Cluster   survey.Cluster
	Namespace string
	Fault     Fault
	// FaultDuration is when the fault ends by itself; 0 lets the leader choose.
	FaultDuration time.Duration
	// Node is the victim of the faults worker, unplug and freeze. The last two also take a server. Empty chooses one.
	Node string
	// All makes each machine the victim in turn.
	All bool
	// Rounds is how often the drill runs; 0 means once.
	Rounds int
	// Before and After are how long to write before the fault and, at least, after it.
	Before, After time.Duration
	// HealTimeout is how long the victim may take to be healthy after the fault's end.
	HealTimeout time.Duration
	// Interval is the shortest time between two requests of one client.
	Interval time.Duration
	// MaxGap, if not 0, limits the write and read gaps.
	MaxGap time.Duration
	// MaxProbeGap limits how long a probe may get no response; 0 means MaxGap. See probeLimit.
	MaxProbeGap time.Duration
	// Probes are URLs or TCP addresses that must respond throughout.
	Probes []string
	// Sites makes a Target of each published site.
	Sites bool
	// Kubeconfig, if set, makes a Target of its address. It must not fail over.
	Kubeconfig *rest.Config
	// PodImage is started during the fault; empty looks for a pause image on the nodes.
	PodImage string
	// Keep leaves the ConfigMaps in place.
	Keep     bool
	Progress io.Writer
	// Observe, if set, is called a few times a second, never concurrently. It must not block.
	Observe func(Snapshot)

	worked map[string]bool // the URLs of the targets that have, in any round
}

// Snapshot is a drill in progress. It is immutable.
type Snapshot struct {
	Round, Rounds int
	Phase         string
	Timeline      Timeline
}

// DefaultConfig lacks Cluster, and has no targets.
func DefaultConfig() Config {
	return Config{Namespace: "default", Fault: Transfer(), Rounds: 1, Before: 2 * time.Second, After: 5 * time.Second,
		HealTimeout: time.Minute, Interval: defaultInterval, Progress: io.Discard}
}

// probeLimit is 0 if there is none. The loss of a machine always has one, because its probes may fail that long.
func (c Config) probeLimit() time.Duration {
	if losesMachine(c.Fault.Name) {
		return cmp.Or(c.MaxProbeGap, c.MaxGap, unplugProbeLimit)
	}
	return cmp.Or(c.MaxProbeGap, c.MaxGap)
}

// Validate names the first setting that cannot work.
func (c Config) Validate() error {
	switch {
	case c.Rounds < 0 || c.Rounds > MaxRounds:
		return fmt.Errorf("--rounds must be from 1 to %d", MaxRounds)
	case min(c.Before, c.After) < 0:
		return errors.New("--before and --after must not be negative")
	case min(c.MaxGap, c.MaxProbeGap, c.HealTimeout) < 0:
		return errors.New("--max-gap, --max-probe-gap and --heal-timeout must not be negative")
	case c.Interval < defaultInterval || c.Interval > maxInterval:
		return fmt.Errorf("--interval must be from %v to %v", defaultInterval, maxInterval)
	case c.MaxProbeGap != 0 && len(c.Probes) == 0 && !c.Sites && c.Kubeconfig == nil:
		return errors.New("--max-probe-gap needs --probe, --probe-sites or --probe-kubeconfig")
	case c.All && !losesMachine(c.Fault.Name):
		return errors.New("--all loses whole machines: use --fault unplug or freeze, and no --kill-command")
	case c.All && (c.Node != "" || c.Rounds > 1):
		return errors.New("--all runs one round for each machine: leave out --node and --rounds")
	case c.FaultDuration != 0 && !c.Fault.lasts():
		return errors.New("--fault-duration needs --fault hang, isolate, cut-link, stall-disk, worker, unplug or freeze")
	case c.FaultDuration != 0 && (c.FaultDuration < wire.MinFaultDuration || c.FaultDuration > wire.MaxFaultDuration):
		return fmt.Errorf("--fault-duration must be from %v to %v", wire.MinFaultDuration, wire.MaxFaultDuration)
	case c.Node != "" && c.Fault.Name != wire.FaultWorker && !losesMachine(c.Fault.Name):
		return errors.New("--node needs --fault worker, unplug or freeze")
	case strings.ContainsFunc(c.PodImage, unicode.IsSpace):
		return fmt.Errorf("--pod-image %q is not an image name", c.PodImage)
	}
	for _, probe := range c.Probes {
		if _, err := parseProbe(probe); err != nil {
			return err
		}
	}
	return nil
}
