package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/cluster/server"
)

// TestTuningReachesTheComponents covers the settings whose effect is a matter of time, load or disk
// usage. It follows each from a configuration file to the field that its component reads.
func TestTuningReachesTheComponents(t *testing.T) {
	var c server.Config
	s := newSettings()
	fields := map[string]func() any{
		"timing-scale: 2.5":            func() any { return c.Cluster.Timing.Scale },
		"raft-election: 901ms":         func() any { return c.Cluster.Timing.Election },
		"raft-transport: 7s":           func() any { return c.Cluster.Timing.Transport },
		"forward-timeout: 41s":         func() any { return c.Cluster.Timing.Forward },
		"propose-timeout: 12s":         func() any { return c.Cluster.Timing.Propose },
		"read-timeout: 13s":            func() any { return c.Cluster.Timing.Read },
		"majority-timeout: 8s":         func() any { return c.Cluster.Timing.Majority },
		"detector-ping: 70ms":          func() any { return c.Cluster.Timing.Ping },
		"detector-silence: 902ms":      func() any { return c.Cluster.Timing.Silence },
		"disk-stall: 42s":              func() any { return c.Cluster.Timing.DiskStall },
		"failure-detector: false":      func() any { return c.Cluster.FailureDetector },
		"dead-server-grace: 3h0m0s":    func() any { return c.Cluster.DeadServerGrace },
		"dead-joiner-grace: 0s":        func() any { return c.Cluster.DeadJoinerGrace },
		"stop-timeout: 43s":            func() any { return c.StopTimeout },
		"handshake-timeout: 14s":       func() any { return c.Port.HandshakeTimeout },
		"stream-timeout: 16s":          func() any { return c.API.StreamDialTimeout },
		"object-cache-bytes: 0":        func() any { return c.API.DecoderBytes },
		"json-cache-bytes: 5000000":    func() any { return c.API.EncoderBytes },
		"max-buffered-bytes: 9000000":  func() any { return c.API.Write.MaxBufferedBytes },
		"service-period: 17s":          func() any { return c.Controllers.ServicePeriod },
		"gc-period: 18s":               func() any { return c.Controllers.GCPeriod },
		"namespace-period: 19s":        func() any { return c.Controllers.NamespacePeriod },
		"holder-grace: 21s":            func() any { return c.Controllers.HolderGrace },
		"disable-early-failover: true": func() any { return c.Controllers.DisableEarlyFailover },
		"container-pids: 77":           func() any { return s.agent.ContainerPids },
		"heartbeat-timeout: 6s":        func() any { return s.agent.HeartbeatTimeout },
		"sync-interval: 9s":            func() any { return s.agent.SyncInterval },
		"pod-tunnel: always":           func() any { return s.agent.PodTunnel },
		"image-gc-low-threshold: 61":   func() any { return s.agent.Images.GCLowThreshold },
		"image-gc-min-age: 44s":        func() any { return s.agent.Images.GCMinAge },
	}
	var file string
	for line := range fields {
		file += line + "\n"
	}
	check(t, s.load(slices.Concat(minimal, []string{"--config", configFile(t, file)}), nil))
	c, err := s.serverConfig(hclog.NewNullLogger())
	check(t, err)
	for line, field := range fields {
		name, want, _ := strings.Cut(line, ": ")
		if got := fmt.Sprint(field()); got != want {
			t.Errorf("%s = %s, want %s", name, got, want)
		}
	}
}

func TestTimingScaleOutOfRange(t *testing.T) {
	for _, value := range []string{"0", "-1", "101", "Inf", "NaN"} {
		err := newSettings().load(slices.Concat(minimal, []string{"--timing-scale=" + value}), nil)
		if err == nil || !strings.Contains(err.Error(), "timing-scale") {
			t.Errorf("%s: %v, want an error that names the setting", value, err)
		}
	}
}
