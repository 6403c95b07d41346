// Package handover holds the annotations with which `sheepctl cluster restore` and `cluster replace`
// give one node's part to another.
package handover

const (
	// MovedFrom on a local PersistentVolume names the node that had its data before. An update may change the
	// volume's nodeAffinity only if it sets this to the previous node. The agent never creates such a volume
	// empty: its pods wait until the directory is there.
	MovedFrom = "shepherd.io/moved-from"

	// MayOwnVIPs on a Node is a restore epoch. In that epoch, the node may own VIPs before the restore is
	// confirmed, because no other machine on its network had them.
	MayOwnVIPs = "shepherd.io/may-own-vips"
)
