package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

type metric string

const (
	mDeployment  metric = "Deployment to pod Running, ms"
	mGuarded     metric = "Deployment with quota, budgets and policies, ms"
	mJob         metric = "Job to pod Running, ms"
	mStatefulSet metric = "StatefulSet to pod Running, ms"
	mEndpoint    metric = "readiness change to EndpointSlice, ms"
	mDeletion    metric = "Deployment deleted to pod gone, ms"
	mChangeCPU   metric = "CPU for one Deployment, ms"
	mRate        metric = "bulk rollout, pods/s"
	mPodCPU      metric = "bulk rollout, CPU ms per pod"
	mIdle        metric = "idle CPU, % of a core"
	mMemory      metric = "RSS, MB"
	mClosed      metric = "leader kill to its connections closed by the kernel, ms"
	mGap         metric = "leader kill to next write, ms"
	mNextPod     metric = "leader kill to next pod Running, ms"
	mRelists     metric = "watches that listed again after the kills"
	mElections   metric = "unplanned elections"
	mNotReady    metric = "nodes falsely NotReady"
	mFailures    metric = "retried requests"

	mFullDeployment metric = "full protocol: Deployment to pod Running, ms"
	mFullIdle       metric = "full protocol: idle CPU, % of a core"
	mFullMemory     metric = "full protocol: RSS, MB"
	mFullElections  metric = "full protocol: unplanned elections"
)

var latencies = []metric{mDeployment, mGuarded, mJob, mStatefulSet, mEndpoint, mDeletion}

// results are by cluster size.
type results map[int]map[metric]float64

func sizesOf(ours, theirs results) []int {
	sizes := slices.AppendSeq(slices.Collect(maps.Keys(ours)), maps.Keys(theirs))
	slices.Sort(sizes)
	return slices.Compact(sizes)
}

func (r results) cell(size int, m metric) string {
	switch value, ok := r[size][m]; {
	case !ok:
		return "-"
	case value != 0 && value < 10:
		return fmt.Sprintf("%.1f", value)
	default:
		return fmt.Sprintf("%.0f", value)
	}
}

// report is a Markdown table, and the verdict on each target whose sizes were measured.
func report(ours, theirs results) string {
	var b strings.Builder
	sizes := sizesOf(ours, theirs)
	b.WriteString("\n| pods: Shepherd / Kubernetes |")
	for _, size := range sizes {
		fmt.Fprintf(&b, " %d |", size)
	}
	b.WriteString("\n|---|" + strings.Repeat("---|", len(sizes)))
	for _, m := range slices.Concat(latencies, []metric{mChangeCPU, mRate, mPodCPU, mIdle, mMemory, mClosed, mGap, mNextPod, mRelists, mElections, mNotReady, mFailures,
		mFullDeployment, mFullIdle, mFullMemory, mFullElections}) {
		fmt.Fprintf(&b, "\n| %s |", m)
		for _, size := range sizes {
			fmt.Fprintf(&b, " %s |", strings.TrimSuffix(ours.cell(size, m)+" / "+theirs.cell(size, m), " / -"))
		}
	}
	b.WriteString("\n\n")
	for _, t := range targets(sizes) {
		b.WriteString(t.verdict(ours, theirs))
	}
	return b.String()
}

// target limits a metric at one size, relative to Shepherd's at the size base.
type target struct {
	metric     metric
	size, base int
	limit      float64
}

// Bases that are not sizes.
const ofKubernetes, absolute = -1, -2

func targets(sizes []int) (all []target) {
	for _, m := range latencies {
		for _, size := range sizes {
			all = append(all, target{m, size, ofKubernetes, 0.5})
		}
		all = append(all, target{m, 10000, 1000, 1.5}, target{m, 50000, 1000, 2})
	}
	return append(all, []target{
		{mDeployment, 1000, ofKubernetes, 0.4}, {mDeployment, 10000, ofKubernetes, 0.25},
		{mRate, 1000, ofKubernetes, 15}, {mRate, 10000, ofKubernetes, 30}, {mPodCPU, 50000, 1000, 1.5},
		{mIdle, 0, ofKubernetes, 0.33}, {mIdle, 1000, ofKubernetes, 0.33}, {mIdle, 10000, 1000, 1.5}, {mMemory, 10000, ofKubernetes, 0.2},
		{mGap, 0, absolute, 20}, {mGap, 10000, 0, 2}, {mGap, 50000, absolute, 30},
		{mNextPod, 10000, absolute, 300}, {mNextPod, 50000, absolute, 300},
		{mElections, 50000, absolute, 0}, {mFullElections, 50000, absolute, 0}, {mNotReady, 50000, absolute, 0},
		{mElections, limitPods, absolute, 0}, {mNotReady, limitPods, absolute, 0},
	}...)
}

func (t target) verdict(ours, theirs results) string {
	base, unit := ours[t.base][t.metric], fmt.Sprintf(" times that at %d pods", t.base)
	switch t.base {
	case ofKubernetes:
		base, unit = theirs[t.size][t.metric], " times Kubernetes"
	case absolute:
		base, unit = 1, ""
	}
	value, measured := ours[t.size][t.metric]
	if !measured || base == 0 {
		return ""
	}
	word := "met"
	if value /= base; t.metric == mRate && value < t.limit || t.metric != mRate && value > t.limit {
		word = "MISSED"
	}
	return fmt.Sprintf("%-6s %s, %d pods: %.2f%s (target %g)\n", word, t.metric, t.size, value, unit, t.limit)
}
