// Package findings is the cluster's one judgement of itself. Judge is a pure function from a State to
// a Report. The leader runs it on a ticker; `sheepctl doctor`, the dashboard, drills, the history, metrics and
// notifications show its result, and none of them judges for itself.
//
// A judgement has four steps:
//
//  1. A loader fills the State with the Inputs that the checks declare (inputs.go).
//  2. Each check reads a view of the State, and records its findings (checks.go). It sees no other check's findings.
//  3. The chain links each finding to its proven cause (chain.go). One without gets suspects and recent changes.
//  4. Each finding goes under the end of its chain, and the ends are ranked (group.go).
//
// api/README.md has the recipe for a new check.
package findings
