// Package systemd keeps the released name of cmd/systemd at its old import path.
package systemd

import "github.com/shepherd-project/shepherd/cmd/systemd"

// Files is [systemd.Files].
var Files = systemd.Files
