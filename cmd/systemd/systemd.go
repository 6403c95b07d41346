// Package systemd embeds the units and the check before an installation, so that `shepherd install` needs no checkout.
package systemd

import "embed"

// Files has MODE.yaml and shepherd-MODE.service, in which @PREFIX@ stands for the parent of bin.
//
//go:embed *.service *.yaml
var Files embed.FS

// Preinstall is a script for sh. It fails if this release must not replace the machine's programs, and says why.
//
//go:embed preinstall
var Preinstall string
