//go:build !shepherddebug

package resource

import (
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/fsm"
)

// mutationDetector does nothing in normal builds. See decoder_mutation_debug.go.
type mutationDetector struct{}

func newMutationDetector(runtime.Object) mutationDetector { return mutationDetector{} }

func (mutationDetector) check(fsm.Key, runtime.Object) {}
