package findings

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

const (
	// enoughRecoveries in a row show that a path on which nearly every request has failed works again.
	enoughRecoveries = 2
	// A path counts as failing for errorLife after an error, or for briefErrorLife if a request has succeeded since.
	errorLife      = 30 * time.Second
	briefErrorLife = 10 * time.Second
	// countsPeriod is the time between two readings of a proxy that has errors.
	countsPeriod = 5 * time.Second
)

// aftermath is what the proxies have seen of a path since its last error.
type aftermath struct {
	errorAge time.Duration
	// served says that any pod has had a success since, unless a kind of request still fails. recoveries counts the
	// successes of the pods that had failed.
	served     bool
	recoveries int
	// failsOn says that some proxy has just had an error, and no recovery.
	failsOn bool
}

func aftermathOf(samples []RuleSample, path string) aftermath {
	a := aftermath{errorAge: math.MaxInt64}
	var failing []RuleSample
	for _, r := range samples {
		if r.Path != path || len(r.Failures) == 0 {
			continue
		}
		failing = append(failing, r)
		last := slices.MinFunc(r.Failures, func(a, b routetable.Failure) int { return cmp.Compare(a.Age, b.Age) })
		if r.Age+last.Age < a.errorAge {
			a.errorAge = r.Age + last.Age
			a.served = r.Idle < last.Age && last.Request == ""
		}
		a.failsOn = a.failsOn || (r.Recoveries == 0 && last.Age < countsPeriod)
	}
	for _, r := range failing {
		if r.Idle < a.errorAge+countsPeriod { // or else another proxy has had an error after these successes
			a.recoveries += r.Recoveries
		}
	}
	return a
}

func (a aftermath) recovered() bool { return a.recoveries >= enoughRecoveries && !a.failsOn }

// failsNow is false if nothing shows whether the path still fails.
func (a aftermath) failsNow() bool {
	return a.errorAge < briefErrorLife || (a.errorAge < errorLife && !a.served)
}
