// Package findings is the cluster's one judgement of itself. Judge is a pure function from a State to
// a Report. The leader runs it on a ticker; `sheepctl doctor`, the dashboard, drills, metrics and
// notifications show its result, and none of them judges for itself.
package findings

import "github.com/shepherd-project/shepherd/api/workloads"

// Workload is a controller of pods, or a pod that has no known controller, with its health.
type Workload = workloads.Workload
