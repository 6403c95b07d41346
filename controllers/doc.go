// Package controllers runs the reconcile loops of the leader. It has three parts: the Manager
// (manager.go) starts new loops for each term of leadership, after all old ones have ended; a Loop
// (loop.go) reconciles at each tick and after each watched change, until its stop channel is closed;
// and controllers.go lists the controllers. Each of them is a package under internal. Package loop has the
// ticker loop itself, which the leader's other work shares.
//
// A controller's planner is a pure function: it gets a world (the cluster time, an immutable view,
// a seeded random source) and returns commands. Every command has preconditions for what its
// decision read. If that has changed meanwhile, the state machine rejects the command, and the
// controller plans again from a newer view.
package controllers
