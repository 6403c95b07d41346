package server

import (
	"context"
	"net"
	"slices"
	"strings"
	"testing"
)

func workable() Config {
	cfg := DefaultConfig()
	cfg.DataDir, cfg.Name, cfg.Advertise = "/data", "a", "10.0.0.7:9876"
	cfg.Listen = func(context.Context) (net.Listener, error) { return nil, net.ErrClosed }
	cfg.Exit = func(error) {}
	return cfg
}

func TestCertificateIsGoodForAllHosts(t *testing.T) {
	cfg := workable()
	cfg.Hosts = []string{"one.example.com", "10.0.0.9"}
	want := []string{"kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local", "10.43.0.1",
		"10.0.0.7", "one.example.com", "10.0.0.9"}
	if hosts := cfg.hosts(); !slices.Equal(hosts, want) {
		t.Errorf("hosts %v", hosts)
	}
}

func TestBadConfigurations(t *testing.T) {
	good := workable()
	if err := good.Validate(); err != nil {
		t.Fatal(err)
	}
	for what, spoil := range map[string]func(*Config){
		"data directory is missing": func(c *Config) { c.DataDir = "" },
		"name is missing":           func(c *Config) { c.Name = "" },
		"advertised address: ":      func(c *Config) { c.Advertise = "10.0.0.7" },
		"listener is missing":       func(c *Config) { c.Listen = nil },
		"exit function":             func(c *Config) { c.Exit = nil },
		"must be positive":          func(c *Config) { c.TokenTTL = 0 },
		"mutually exclusive":        func(c *Config) { c.Bootstrap, c.Join = true, []string{"10.0.0.8:9876"} },
	} {
		cfg := workable()
		spoil(&cfg)
		if _, err := Start(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), what) {
			t.Errorf("%s: %v", what, err)
		}
	}
}
