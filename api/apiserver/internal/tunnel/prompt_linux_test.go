package tunnel

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/yamux"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// promptContext has no deadline, so a dial that waits for its agent hangs the test.
func promptContext(t *testing.T) context.Context {
	return context.WithValue(t.Context(), promptly{}, true)
}

func TestPromptDialGivesUpOnAFrozenAgent(t *testing.T) {
	streams, _ := connect(t, false)
	testenv.Until(t, "that the handshake is past", func() bool {
		socket, _ := activityOf(streams.session("n").conn)
		return socket.sinceReceived > 5*kernelTick
	})
	if _, err := streams.Dial(promptContext(t), "n"); !errors.Is(err, ErrNoStream) {
		t.Errorf("the dial has ended with %v", err)
	}
}

func TestAnyDataIsASignOfLife(t *testing.T) {
	streams, agent := connect(t, true)
	began := time.Now()
	_, err := agent.Write([]byte{0})
	noError(t, err)
	testenv.Until(t, "a sign of life", func() bool { return !streams.session("n").isSilentSince(began) })
}

func TestPromptDialAsksTheOtherServersOnce(t *testing.T) {
	streams, asked := NewStreams(nil), 0
	streams.SetRelays(Relays{General: func(_ context.Context, node string) (net.Conn, error) {
		asked++
		if node == "dead" {
			return nil, errors.New("no other server is connected to it")
		}
		conn, _ := net.Pipe()
		return conn, nil
	}})
	if _, err := streams.Dial(promptContext(t), "dead"); !errors.Is(err, ErrNoStream) || asked != 1 {
		t.Errorf("after %d attempts: %v", asked, err)
	}
	conn, err := streams.Dial(promptContext(t), "elsewhere")
	noError(t, err)
	noError(t, conn.Close())
}

func TestAgentOfADeadMachineIsAbsent(t *testing.T) {
	streams := NewStreams(nil)
	if _, err := streams.Dial(UnlessAbsent(promptContext(t)), "dead"); !errors.Is(err, errAbsent) {
		t.Errorf("a dial for evidence has ended with %v", err)
	}
	if _, err := streams.Dial(promptContext(t), "dead"); !errors.Is(err, ErrNoStream) || errors.Is(err, errAbsent) {
		t.Errorf("another dial has ended with %v", err)
	}
}

// The agent runs again only after the other servers have been asked in vain for longer than reconnectGrace.
func TestSlowAgentIsNotAbsent(t *testing.T) {
	streams, agent := connect(t, false)
	asked := 0
	streams.SetRelays(Relays{General: func(context.Context, string) (net.Conn, error) {
		if asked++; asked == 3 {
			if _, err := yamux.Server(agent, nil); err != nil {
				t.Error(err)
			}
		}
		return nil, errors.New("no other server is connected to it")
	}})
	conn, err := streams.Dial(UnlessAbsent(t.Context()), "n")
	noError(t, err)
	noError(t, conn.Close())
}
