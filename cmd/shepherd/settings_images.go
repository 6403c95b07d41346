package main

import "github.com/spf13/pflag"

func (s *settings) imageFlags(f *pflag.FlagSet) {
	a := &s.agent
	f.IntVar(&a.MaxParallelPulls, "max-parallel-pulls", a.MaxParallelPulls, "maximum concurrent image pulls")
	f.StringSliceVar(&a.InsecureRegistries, "insecure-registries", nil, "HOST[:PORT] of registries without TLS")
	i := &a.Images
	f.StringVar(&i.RegistryConfig, "registry-config", "", "YAML file with registry mirrors, and CAs, client certificates, credentials and allowed hosts per registry; read at each pull")
	f.StringVar(&i.RegistryAuthFile, "registry-auth-file", "", "Docker config.json with registry credentials and credential helpers for all pods of this node; read at each pull")
	f.IntVar(&i.GCHighThreshold, "image-gc-high-threshold", i.GCHighThreshold, "percent of disk usage above which unused images are removed; with the default thresholds, only if under 20 GB are free; 100: only before a pod is evicted or a pull fails for lack of space")
	f.IntVar(&i.GCLowThreshold, "image-gc-low-threshold", i.GCLowThreshold, "percent of disk usage down to which unused images are removed")
	f.DurationVar(&i.GCMinAge, "image-gc-min-age", i.GCMinAge, "time that an image must be unused before the disk usage thresholds remove it")
	s.mayBeZero = append(s.mayBeZero, "image-gc-low-threshold", "image-gc-min-age")
}
