//go:build !shepherddebug

package resource

import (
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/fsm"
)

// mark does nothing in normal builds. In debug builds it is a checksum that finds
// changes of shared objects, see mark_debug.go.
type mark struct{}

func newMark(runtime.Object) mark { return mark{} }

func (mark) check(fsm.Key, runtime.Object) {}
