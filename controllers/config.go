package controllers

import "github.com/shepherd-project/shepherd/controllers/internal/config"

// Config holds the settings of all controllers.
type Config = config.Config

// DefaultConfig returns the default settings.
func DefaultConfig() Config { return config.Default() }
