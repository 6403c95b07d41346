// Package systemd embeds the units, so that `shepherd install` needs no checkout.
package systemd

import "embed"

// Files has MODE.yaml and shepherd-MODE.service, in which @PREFIX@ stands for the parent of bin.
//
//go:embed *.service *.yaml
var Files embed.FS
