// Package atomicfile keeps the released names of api/atomicfile at their old import path.
package atomicfile

import (
	"os"

	"github.com/shepherd-project/shepherd/api/atomicfile"
)

// Write calls [atomicfile.Write].
func Write(path string, data []byte, perm os.FileMode) error {
	return atomicfile.Write(path, data, perm)
}

// Save calls [atomicfile.Save].
func Save(path string, data []byte, perm os.FileMode) error { return atomicfile.Save(path, data, perm) }

// Read calls [atomicfile.Read].
func Read(path string) (string, error) { return atomicfile.Read(path) }
