package drill

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

const (
	// accessesPerKey limits the checker's memory, which is quadratic in the history of one key.
	accessesPerKey = 4000
	checkTimeout   = time.Minute
)

// Results of a History.
const (
	historyOK      = "linearizable"
	historyIllegal = "not linearizable"
	historyUnknown = "unknown"
)

// History is the result of the linearizability check.
type History struct {
	Result string `json:"result"`
	Reads  int    `json:"reads"`
	Writes int    `json:"writes"`
}

// register is the history of one ConfigMap that clients of all servers read and overwrite.
type register struct {
	mu       sync.Mutex
	accesses []access
}

// access is a read, or a write of a unique value. A failed write may still be applied later.
type access struct {
	key, value     string
	write, failed  bool
	call, returned time.Duration
}

func (r *run) registerName() string { return "drill-" + r.id + "-register" }

// access writes the value, or reads if that is empty.
func (r *run) access(ctx context.Context, at replica, value string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	r.register.mu.Lock()
	a := access{key: fmt.Sprint("k", len(r.register.accesses)/accessesPerKey), value: value, write: value != "", call: time.Since(r.start)}
	r.register.mu.Unlock()
	req := at.api.RESTClient().Get()
	if a.write {
		req = at.api.RESTClient().Patch(types.MergePatchType).Body(fmt.Appendf(nil, `{"data":{%q:%q}}`, a.key, value))
	}
	var stored corev1.ConfigMap
	err = req.Namespace(r.Namespace).Resource("configmaps").Name(r.registerName()).MaxRetries(0).Do(ctx).Into(&stored)
	if a.returned, a.failed = time.Since(r.start), err != nil; !a.write {
		a.value = stored.Data[a.key]
	}
	r.register.mu.Lock()
	defer r.register.mu.Unlock()
	r.register.accesses = append(r.register.accesses, a)
	return err
}

var registerModel = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, _ any) (bool, any) {
		a := input.(access)
		return a.write || a.value == state, a.value
	},
}

// checkHistory gives each key the timeout. A history without reads or writes proves nothing.
func checkHistory(accesses []access, timeout time.Duration) History {
	read := map[string]bool{}
	for _, a := range accesses {
		read[a.value] = read[a.value] || !a.write && !a.failed
	}
	h, keys := History{Result: historyUnknown}, map[string][]porcupine.Operation{}
	for _, a := range accesses {
		switch {
		case a.failed && a.write && read[a.value]:
			a.returned = math.MaxInt64
		case a.failed: // a write that nobody read can always be ordered last
			continue
		case a.write:
			h.Writes++
		default:
			h.Reads++
		}
		keys[a.key] = append(keys[a.key], porcupine.Operation{Input: a, Call: int64(a.call), Return: int64(a.returned)})
	}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		switch porcupine.CheckOperationsTimeout(registerModel, keys[key], timeout) {
		case porcupine.Illegal:
			h.Result = historyIllegal
			return h
		case porcupine.Unknown:
			return h
		}
	}
	if h.Reads > 0 && h.Writes > 0 {
		h.Result = historyOK
	}
	return h
}
