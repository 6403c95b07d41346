// Package findings is the cluster's one judgement of itself. Judge is a pure function from a State to
// a Report. The leader runs it on a ticker; `sheepctl doctor`, the dashboard, drills, metrics and
// notifications show its result, and none of them judges for itself.
//
// judge.go has the list of checks, and each check has a file. A check records what it finds, and may
// name the finding that explains it; group.go then nests and ranks them. To add a check, add its
// input to State, and a line to that list.
package findings
