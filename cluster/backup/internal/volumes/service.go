package volumes

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/time/rate"

	"github.com/shepherd-project/shepherd/api/base/datadir"
	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/retention"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
	"github.com/shepherd-project/shepherd/fsm"
)

// Schedule is what the cluster's backup schedule says about volumes.
type Schedule struct {
	Enabled  bool
	Interval time.Duration
	Keep     retention.Rule
	// Revision and Changed are those of its last change, which makes a backup due.
	Revision uint64
	Changed  time.Time
	// Target identifies Store, which is nil if there is none.
	Target string
	Store  vault.Store
	// BucketURL is the endpoint of an S3 target, with the bucket as its path. It is empty for any other target.
	BucketURL string
	// Generation is raised when an administrator asks for new repositories.
	Generation int
	// Passphrases has the present one first.
	Passphrases []string
}

// scope changes when a claim needs a new repository. It is derived from a secret, and stays on the servers.
func (s Schedule) scope(view *fsm.View) string {
	if !s.Enabled {
		return ""
	}
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%q %q %d %d", s.Target, s.Passphrases[0], view.Epoch(), s.Generation)))
}

// Consensus is the part of consensus.Node that is used.
type Consensus interface {
	Leadership() (term uint64, leading bool)
	LeadershipChanged() <-chan struct{}
	ReadIndex(context.Context) error
	Propose(context.Context, fsm.Command) (fsm.Result, error)
	Forward(context.Context, *wire.Request) (*wire.Response, error)
	Now() time.Time
}

// Config configures a Service. All fields are required.
type Config struct {
	ClusterID, Name string
	Store           *fsm.Store
	Decoder         *resource.Decoder
	Node            Consensus
	Schedule        func(*fsm.View) (Schedule, error)
	Runner          *loop.Runner
	Logger          hclog.Logger
}

// Service is safe for concurrent use.
type Service struct {
	cfg      Config
	kick     chan struct{}
	slots    *slots
	byteRate *rate.Limiter
	meetings meetings
	// running ends with Run, so that no watch delays the stop of the server.
	running context.Context
	stop    context.CancelFunc

	mu     sync.Mutex // guards what follows, which only the leader has
	leader *leader
	// contacts are by the ID of a task.
	contacts map[string]contact
	// jobs cancels the work that runs beside the loop, by its name.
	jobs map[string]context.CancelFunc
}

// contact is what the leader has last heard of a task. Progress stays out of the log.
type contact struct {
	began, heard time.Time // monotonic
	reported     bool
	progress     volumebackup.Progress
}

// New returns a Service. It starts no goroutine.
func New(cfg Config) *Service {
	running, stop := context.WithCancel(context.Background())
	return &Service{
		cfg: cfg, kick: make(chan struct{}, 1), slots: newSlots(), byteRate: rate.NewLimiter(bytesPerSecond, paceBytes),
		contacts: map[string]contact{}, jobs: map[string]context.CancelFunc{}, running: running, stop: stop,
	}
}

// Kick makes Run look at the state now. Call it when the schedule has changed.
func (s *Service) Kick() { loop.Wake(s.kick) }

// errConflict is returned if the state has changed since a decision read it.
var errConflict = errors.New("the state has changed meanwhile")

// change is a command that is being put together.
type change struct {
	fsm.Command
	err error
}

func (s *Service) commit(ctx context.Context, term uint64, c *change) error {
	if c.err != nil || len(c.Ops) == 0 {
		return c.err
	}
	c.Term = term
	res, err := s.cfg.Node.Propose(ctx, c.Command)
	switch {
	case err != nil:
		return fmt.Errorf("%w: %w", errConflict, err) // it may have been applied
	case res.Code == fsm.Conflict, res.Code == fsm.StaleTerm:
		return errConflict
	case res.Code != fsm.OK:
		return fmt.Errorf("the command was refused: %s %s", res.Code, res.Detail)
	}
	s.Kick()
	return nil
}

// maxMessage limits an error that is stored.
const maxMessage = 700

// storedMessage makes a text, which may be a node's error, fit to be stored and shown.
func storedMessage(text string) string {
	text = input.ErrorLine(datadir.DisplayError(errors.New(text)))
	return input.Clip(text, maxMessage)
}
