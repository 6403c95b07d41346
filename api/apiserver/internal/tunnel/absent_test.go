package tunnel

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// relayFrom is another server to which the agent connects at some time, and then responds with a delay.
func relayFrom(connects time.Time, delay time.Duration) DialFunc {
	return func(context.Context, string) (net.Conn, error) {
		if time.Now().Before(connects) {
			return nil, errors.New("no other server is connected to it")
		}
		time.Sleep(delay)
		conn, _ := net.Pipe()
		return conn, nil
	}
}

func TestEvidenceWaitsOnlyForAnAgentThatIsThere(t *testing.T) {
	const ms, slow, never = time.Millisecond, 4 * time.Second, time.Hour
	for _, c := range []struct {
		name            string
		isOnlyServer    bool
		uptime, exited  time.Duration // how long ago the server has started, and the agent's session has ended
		nodeAge         time.Duration
		connects, delay time.Duration // at another server
		want            error
		takes           time.Duration
	}{
		{name: "an agent that has exited", uptime: time.Minute, exited: time.Second, connects: never, want: errAbsent},
		{name: "one that has just exited", uptime: time.Minute, connects: never, want: errAbsent, takes: 500 * ms},
		{name: "the same at an only server", isOnlyServer: true, uptime: time.Minute, want: errAbsent, takes: 500 * ms},
		{name: "one that was never connected", uptime: time.Minute, exited: never, connects: never, want: errAbsent, takes: 500 * ms},
		{name: "the same of an old node", uptime: time.Minute, nodeAge: time.Hour, exited: never, connects: never, want: errAbsent},
		{name: "a slow agent at another server", uptime: time.Minute, exited: time.Second, delay: slow, takes: slow},
		{name: "an agent that reconnects", uptime: time.Minute, connects: 300 * ms, takes: 500 * ms},
		{name: "a server that has just started", nodeAge: time.Hour, exited: never, connects: slow, takes: slow},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, began := NewStreams(nil), time.Now()
				s.created = began.Add(-c.uptime)
				if c.exited != never {
					s.since["n"] = began.Add(-c.exited)
				}
				if !c.isOnlyServer {
					s.SetRelays(Relays{General: relayFrom(began.Add(c.connects), c.delay)})
				}
				node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{CreationTimestamp: metav1.NewTime(began.Add(-c.nodeAge))}}
				ctx, cancel := context.WithTimeout(withSignsOfAbsence(UnlessAbsent(t.Context()), node), 5*time.Second)
				defer cancel()
				_, err := s.Dial(ctx, "n")
				if took := time.Since(began); !errors.Is(err, c.want) || took != c.takes {
					t.Errorf("after %v: %v; want %v after %v", took, err, c.want, c.takes)
				}
			})
		})
	}
}
