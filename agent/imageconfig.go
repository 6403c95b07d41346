package agent

import (
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/image"
)

// ImageConfig holds the settings for registries and image garbage collection.
type ImageConfig struct {
	// RegistryConfig and RegistryAuthFile are as in image.Config.
	RegistryConfig, RegistryAuthFile string
	// CheckRegistriesLater lets the agent start although these files are broken or absent. It
	// reports them as a node condition then.
	CheckRegistriesLater bool
	// Above GCHighThreshold percent of disk usage, unused images are removed down to
	// GCLowThreshold. With a high threshold of 100 or 0, they go only when the disk is nearly full.
	GCHighThreshold, GCLowThreshold int
	// GCMinAge is how long an image must be unused before the thresholds apply to it.
	GCMinAge time.Duration
}

// policy leaves the default thresholds to the disk's headroom, which has them too, but is limited on a large disk.
func (c ImageConfig) policy() diskspace.ImagePolicy {
	p := diskspace.ImagePolicy{High: c.GCHighThreshold, Low: c.GCLowThreshold, MinAge: c.GCMinAge}
	switch defaults := DefaultConfig().Images; {
	case p.High == defaults.GCHighThreshold && p.Low == defaults.GCLowThreshold:
		p.High, p.Low = 0, 0
	case p.High == 0:
		p.High = 100
	}
	return p
}

func (c *Config) imageStore() image.Config {
	ic := image.DefaultConfig(filepath.Join(c.DataDir, "images"))
	ic.InsecureRegistries, ic.RegistryConfig, ic.RegistryAuthFile = c.InsecureRegistries, c.Images.RegistryConfig, c.Images.RegistryAuthFile
	return ic
}

func (c *Config) validateImages() error {
	var errs []error
	if store := c.imageStore(); !c.Images.CheckRegistriesLater {
		errs = append(errs, store.CheckRegistries())
	}
	if low, high := c.Images.GCLowThreshold, c.Images.GCHighThreshold; low < 0 || low > high || high > 100 {
		errs = append(errs, fmt.Errorf("image-gc-low-threshold %d and image-gc-high-threshold %d: must be percentages, the low one not above the high one", low, high))
	}
	if c.Images.GCMinAge < 0 {
		errs = append(errs, fmt.Errorf("image-gc-min-age %v: must not be negative", c.Images.GCMinAge))
	}
	return errors.Join(errs...)
}
