package controllers

import "github.com/shepherd-project/shepherd/controllers/internal/config"

type (
	// Config holds the settings of all controllers.
	Config = config.Config
	// AddressRange is a range of addresses of one IP family, both ends included.
	AddressRange = config.AddressRange
	// AddressRanges is a flag value with CIDRs and ranges: "10.0.0.50-10.0.0.99,10.0.1.0/24".
	AddressRanges = config.AddressRanges
)

// DefaultConfig returns the default settings.
func DefaultConfig() Config { return config.Default() }
