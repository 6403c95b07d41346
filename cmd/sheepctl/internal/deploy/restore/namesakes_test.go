package restore

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shepherd-project/shepherd/cluster/join"
)

func TestOnlyAKeyThatIsNotRevokedGetsItsName(t *testing.T) {
	for refusal, want := range map[error]bool{
		nil:              false,
		join.ErrNodeName: true,
		join.ErrRevoked:  false,
		errors.Join(join.ErrRevoked, join.ErrNodeName): false,
	} {
		if got := isOfNamesake(refusal); got != want {
			t.Errorf("%v: got %v, want %v", refusal, got, want)
		}
	}
}

func TestAConnectedMachineKeepsItsName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cases := map[time.Duration]error{0: errNamesakeConnected, reconnectTimeout: errNamesakeConnected, time.Hour: nil}
		for connects, want := range cases {
			began := time.Now()
			err := staysAway(t.Context(), func() bool { return time.Since(began) >= connects }, reconnectTimeout)
			if !errors.Is(err, want) {
				t.Errorf("it connects after %v: got %v, want %v", connects, err, want)
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := staysAway(ctx, func() bool { return false }, reconnectTimeout); !errors.Is(err, context.Canceled) {
			t.Errorf("an interrupt: got %v", err)
		}
	})
}
