//go:build !amd64 && !arm64

package memhold

import "syscall"

func clone(*call) int { return -int(syscall.ENOSYS) }
