package timeouts

import (
	"bytes"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/internal/snapshottest"
)

const ms = time.Millisecond

func defaults() Config {
	return Config{Heartbeat: 500 * ms, Election: 500 * ms, LeaderLease: 500 * ms, Commit: 50 * ms, Idle: 250 * ms, Silence: 300 * ms, Logger: hclog.NewNullLogger()}
}

// pause lets the time pass, and reports it as the goroutines of two peers would.
func pause(t *Tuner, d time.Duration) {
	time.Sleep(time.Second + d)
	t.ObserveDelay(d)
	t.ObserveDelay(d)
}

func TestScale(t *testing.T) {
	for _, c := range []struct {
		name   string
		events func(*Tuner)
		want   int
	}{
		{"short delays", func(t *Tuner) { pause(t, 100*ms); pause(t, 100*ms) }, 1},
		{"one long delay", func(t *Tuner) { pause(t, 5*time.Second) }, 1},
		{"the second longest counts", func(t *Tuner) { pause(t, 150*ms); pause(t, 5*time.Second); pause(t, 380*ms) }, 4},
		{"the limit", func(t *Tuner) { pause(t, 5*time.Second); pause(t, 5*time.Second) }, maxScale},
		{"delays far apart", func(t *Tuner) { pause(t, time.Second); time.Sleep(window); pause(t, time.Second) }, 1},
		{"needless elections", func(t *Tuner) { t.ObserveNeedlessElection(); t.ObserveNeedlessElection() }, 4},
		{"a leader that hangs and is replaced", func(t *Tuner) {
			for range 3 {
				t.Tick(true)
				pause(t, time.Second)
				t.Tick(false)
				t.ObserveDelay(time.Second) // one goroutine resumes after Raft's
			}
		}, 1},
		{"late responses of replaced leaders", func(t *Tuner) {
			for range 3 {
				time.Sleep(time.Second)
				t.ObserveHelpfulElection()
				time.Sleep(10 * ms)
				t.ObserveDelay(200 * ms)
			}
		}, 1},
		{"delays before and after a helpful election", func(t *Tuner) {
			pause(t, 200*ms)
			t.ObserveHelpfulElection()
			pause(t, 200*ms)
		}, 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log bytes.Buffer
				cfg := defaults()
				cfg.Logger = hclog.New(&hclog.LoggerOptions{Output: &log})
				tuner := New(cfg)
				c.events(tuner)
				if got := tuner.Scale(); got != c.want {
					t.Errorf("scale %d, want %d", got, c.want)
				}
				time.Sleep(window)
				tuner.Tick(false)
				if got := tuner.Scale(); got != 1 {
					t.Errorf("scale %d after a calm window", got)
				}
				for _, line := range []string{"timeouts increased", "timeouts restored"} {
					if strings.Contains(log.String(), line) != (c.want > 1) {
						t.Errorf("%q in the log:\n%s", line, &log)
					}
				}
			})
		})
	}
}

func TestLongLoadIsRememberedLonger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tuner := New(defaults())
		// The last, short load shows that the long ones are forgotten.
		for _, c := range []struct{ load, want time.Duration }{{4 * time.Minute, 2 * time.Minute}, {time.Hour, maxWindow}, {time.Minute, window}} {
			for range c.load / (2 * time.Second) {
				pause(tuner, time.Second)
			}
			ended := time.Now()
			for tuner.Scale() > 1 {
				time.Sleep(time.Second)
				tuner.Tick(false)
			}
			if took := time.Since(ended); took > c.want || took < c.want-5*time.Second {
				t.Errorf("timeouts narrowed %v after a load of %v, want %v", took, c.load, c.want)
			}
			time.Sleep(2 * window)
		}
	})
}

func TestSingleDelaysProlongNoLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tuner := New(defaults())
		for range time.Hour / (2 * time.Second) {
			pause(tuner, time.Second)
		}
		for range maxWindow / time.Minute {
			time.Sleep(time.Minute)
			pause(tuner, time.Second)
		}
		if got := tuner.Scale(); got != 1 {
			t.Errorf("scale %d", got)
		}
	})
}

// TestRareCollectionsKeepTimeoutsWide: each garbage collection delays a few pings, and the next one
// comes after more than a window.
func TestRareCollectionsKeepTimeoutsWide(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tuner := New(defaults())
		for collection := range 10 {
			if collection > 2 && tuner.Scale() != 5 {
				t.Errorf("scale %d before collection %d", tuner.Scale(), collection)
			}
			pause(tuner, 500*ms)
			pause(tuner, 500*ms)
			for range 40 {
				time.Sleep(time.Second)
				tuner.Tick(false)
			}
		}
	})
}

func TestLongTimeoutsWidenLess(t *testing.T) {
	for heartbeat, want := range map[time.Duration]int{2 * time.Second: 2, time.Minute: 1} {
		cfg := defaults()
		cfg.Heartbeat = heartbeat
		tuner := New(cfg)
		for range 5 {
			tuner.ObserveNeedlessElection()
		}
		if got := tuner.Scale(); got != want {
			t.Errorf("heartbeat timeout %v: scale %d, want %d", heartbeat, got, want)
		}
	}
}

// TestRaftFollowsTheTuner fails if a new version of the library no longer takes its lease from
// where liveConfig puts it.
func TestRaftFollowsTheTuner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := defaults()
		_, a := raft.NewInmemTransport("a")
		_, b := raft.NewInmemTransport("b")
		a.Connect("b", b)
		b.Connect("a", a)
		start := func(transport *raft.InmemTransport, heartbeat time.Duration) *raft.Raft {
			c, store := raft.DefaultConfig(), raft.NewInmemStore()
			c.LocalID, c.Logger = raft.ServerID(transport.LocalAddr()), cfg.Logger
			c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = heartbeat, heartbeat, cfg.LeaderLease
			r, err := raft.NewRaft(c, &raft.MockFSM{}, store, store, snapshottest.NewStore(), transport)
			if err == nil {
				t.Cleanup(func() { _ = r.Shutdown().Error() }) // always nil
				err = r.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}, {ID: "b", Address: "b"}}}).Error()
			}
			if err != nil {
				t.Fatal(err)
			}
			return r
		}
		leader := start(a, cfg.Heartbeat)
		start(b, time.Hour)
		<-leader.LeaderCh()
		tuner := New(cfg)
		if err := tuner.Attach(leader); err != nil {
			t.Fatal(err)
		}
		tuner.Tick(true)
		pause(tuner, 400*ms)
		pause(tuner, 400*ms)
		if c := leader.ReloadableConfig(); c.HeartbeatTimeout != cfg.Heartbeat || c.ElectionTimeout != 4*cfg.Election {
			t.Errorf("the leader has %+v", c)
		}

		a.DisconnectAll()
		cut := time.Now()
		<-leader.LeaderCh()
		if took := time.Since(cut); took < 3*cfg.LeaderLease || took > 5*cfg.LeaderLease {
			t.Errorf("the leader stepped down after %v, want four leases", took)
		}
		tuner.Tick(false)
		if c := leader.ReloadableConfig(); c.HeartbeatTimeout != 4*cfg.Heartbeat {
			t.Errorf("the follower has %+v", c)
		}

		time.Sleep(window)
		for _, step := range []struct {
			name      string
			event     func()
			heartbeat time.Duration
		}{
			{"idle", func() { tuner.SetIdle(true) }, 650 * ms},
			{"just after a pause", func() { tuner.SetIdle(false) }, 650 * ms},
			{"later", func() { time.Sleep(cfg.Heartbeat); tuner.Tick(false) }, cfg.Heartbeat},
		} {
			step.event()
			if leader.ReloadableConfig().HeartbeatTimeout != step.heartbeat {
				t.Errorf("%s: the follower has %+v", step.name, leader.ReloadableConfig())
			}
		}
	})
}
