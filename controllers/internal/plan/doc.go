// Package plan is the API for writing a controller.
//
// A Controller is a planner and its triggers. The planner reads a World and returns a Plan, which
// consists of Changes. Each Change becomes one command, with preconditions for everything that the
// decision read. An Impact maps a change in the store to the keys that must be planned again.
//
// Errors are sticky. A read that cannot decode an object sets World.Err; the planner returns it at
// its end, and the whole plan is dropped. An error in a Change affects only that chain.
package plan
