package proxysync

import (
	"errors"
	"fmt"
	"reflect"

	"github.com/shepherd-project/shepherd/api/ingress/cowmap"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// maxTableBytes keeps a table within one control message, even if JSON escapes each byte as six.
const maxTableBytes = 40 << 20

var errTooLarge = errors.New("the routing table exceeds the limit")

// tableBudget is the size of the largest table for a proxy with that much memory.
func tableBudget(memory int64) int64 { return min(memory/16, maxTableBytes) }

// admission is the last decision of admit.
type admission struct {
	// whole is the last table that fitted. served differs from wanted if tooLarge is set.
	wanted, whole, served *routetable.Table
	// left is at most what whole leaves of limit.
	limit, left int64
	tooLarge    error
}

// admit returns the table to serve. One that could exhaust the proxy's memory would end each
// proxy that gets it, so the last one that fitted stays, with new restrictions. That may be nil.
func (s *Syncer) admit(table *routetable.Table) (*routetable.Table, error) {
	a := &s.admission
	if table == a.served {
		return table, nil
	}
	memory, err := memoryLimit()
	if err != nil {
		return a.served, err
	}
	limit := tableBudget(memory)
	if table == a.wanted && limit == a.limit {
		return a.served, a.tooLarge
	}
	if left := a.leftBy(table, limit); left >= 0 {
		*a = admission{wanted: table, whole: table, served: table, limit: limit, left: left}
	} else {
		a.wanted, a.limit, a.left = table, limit, 0
		a.tooLarge = fmt.Errorf("%w of %d MiB, so the previous one stays: remove very large Ingresses or routes", errTooLarge, limit>>20)
		if a.whole != nil {
			a.served = restrict(a.whole, table, limit)
		}
	}
	return a.served, a.tooLarge
}

// leftBy returns a lower bound of what a table leaves of limit. It is negative only if the table does not fit.
// A table grows by no more than its patch, so it is measured whole only once the patches have used up the limit.
func (a *admission) leftBy(table *routetable.Table, limit int64) int64 {
	if a.whole != nil && limit == a.limit {
		if left := remaining(reflect.ValueOf(routetable.Diff(a.whole, table)), a.left); left >= 0 {
			return left
		}
	}
	return remaining(reflect.ValueOf(table), limit)
}

var cowmapPackage = reflect.TypeFor[cowmap.Set[string]]().PkgPath()

// remaining subtracts the estimated size of v from budget, and stops once that is negative. Rules
// share strings in the agent, so encoding the table to measure it could exhaust the agent's memory.
func remaining(v reflect.Value, budget int64) int64 {
	if budget < 0 || !v.CanInterface() {
		return budget
	}
	switch v.Kind() {
	case reflect.String:
		budget -= int64(v.Len())
	case reflect.Pointer:
		if !v.IsNil() {
			budget = remaining(v.Elem(), budget)
		}
	case reflect.Struct:
		if v.Type().PkgPath() == cowmapPackage { // its fields are not exported
			return remaining(v.MethodByName("Plain").Call(nil)[0], budget)
		}
		for i := range v.NumField() {
			budget = remaining(v.Field(i), budget-4)
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return budget - int64(v.Len())
		}
		for i := 0; i < v.Len() && budget >= 0; i++ {
			budget = remaining(v.Index(i), budget-4)
		}
	case reflect.Map:
		for entry := v.MapRange(); budget >= 0 && entry.Next(); {
			budget = remaining(entry.Value(), remaining(entry.Key(), budget))
		}
	}
	return budget
}
