// Package autoscaler scales the targets of HorizontalPodAutoscalers. It plans all of them together.
//
// Metrics are fetched from agents and adapters for each pass and never stored, and the status is
// rewritten only when a value has moved by 10% of its target. Otherwise every autoscaler would write
// a log entry in every pass.
//
// The scaling history is only in the leader's memory. A new leader treats the current replica count
// as a fresh recommendation, so it may scale down one stabilization window later, but never earlier.
package autoscaler
