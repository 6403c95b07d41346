package admission

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

func TestChainWithoutExtensionsAllocatesNothing(t *testing.T) {
	store, obj := fsm.New(fsm.DefaultConfig()), &corev1.ConfigMap{}
	chain := New(Config{Store: store, Decoder: resource.NewDecoder(1 << 20)})
	if n := testing.AllocsPerRun(100, func() {
		r := Request{View: store.View(), Operation: Create, Kind: resource.ForObject(obj), Object: obj}
		if chain.Mutate(t.Context(), &r) != nil || chain.Validate(t.Context(), &r) != nil {
			t.Error("denied")
		}
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestSlotsRunOneEvaluationPerCore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cores := runtime.GOMAXPROCS(0)
		s := &New(Config{MaxWaiting: 4 * cores}).slots
		ctx, cancel := context.WithCancel(t.Context())
		var running, refused atomic.Int64
		evaluate := func(name string) {
			leave, err := s.forCEL(ctx, &Request{}, name)
			if apierrors.IsTooManyRequests(err) {
				refused.Add(1)
				return
			}
			defer leave()
			running.Add(1)
			<-ctx.Done()
		}
		for range 3 * cores {
			go evaluate("expensive")
			synctest.Wait()
		}
		go evaluate("other")
		synctest.Wait()
		if running.Load() != int64(cores+1) || refused.Load() != int64(cores) {
			t.Errorf("%d running and %d refused on %d cores", running.Load(), refused.Load(), cores)
		}
		cancel()
		synctest.Wait()
		if s.free != 4*cores || len(s.sets) > 0 {
			t.Errorf("%d slots are free, sets %v", s.free, s.sets)
		}
	})
}
