package volumemove

import (
	"hash/crc32"
	"strconv"
)

// AnnotationCopyNamed on a claim holds the time, in RFC 3339, at which `volume accept --copy` has last named its data.
// Only that declines the directory of a claim with this name that a restore has undone.
const AnnotationCopyNamed = "shepherd.io/copy-named"

// CopyID returns the five digits by which an operator names a directory or a snapshot. They follow from the name alone,
// so they mean the same in each message and at any later time. Two copies may share them, though rarely.
func CopyID(name string) string {
	return strconv.Itoa(int(10000 + crc32.ChecksumIEEE([]byte(name))%90000))
}

// ID is the CopyID of a directory.
func (p Place) ID() string { return CopyID(p.Node + "/" + p.Volume) }

// AcceptCommand returns the command line that gives a copy to the claim NAMESPACE/NAME.
func AcceptCommand(claim, id string) string {
	return "sheepctl volume accept " + claim + " --copy " + id
}
