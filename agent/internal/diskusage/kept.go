package diskusage

import (
	"cmp"
	"slices"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/api/wire"
)

// addKept adds what the owner of a disk would erase for whoever needs room.
func (s *Sampler) addKept(disk *wire.DiskUsage) {
	if disk.Error != "" || s.cfg.Kept == nil {
		return
	}
	kept := s.cfg.Kept(disk.Path)
	reclaimable := diskspace.Reclaimable(kept)
	disk.Bytes.Reclaimable = min(reclaimable.Bytes, disk.Bytes.Used) // the list may be older than an erasure
	disk.Inodes.Reclaimable = min(reclaimable.Files, disk.Inodes.Used)
	if space, err := disks.Measure(disk.Path); err == nil { // the next sample reports an error
		disk.LacksHeadroom = space.LacksHeadroom()
	}

	volumes := s.cfg.LocalVolumes()
	if s.cfg.Replicated != nil {
		volumes = slices.Concat(volumes, s.cfg.Replicated())
	}
	claims := map[string]string{} // by volume
	for _, v := range volumes {
		if ref := v.Spec.ClaimRef; ref != nil {
			claims[v.Name] = ref.Namespace + "/" + ref.Name
		}
	}
	for _, k := range kept {
		if k.Kind == diskspace.Volume && claims[k.Name] != "" {
			disk.KeptVolumes = append(disk.KeptVolumes, wire.KeptVolume{Name: k.Name, Claim: claims[k.Name], Bytes: k.Size.Bytes})
		}
	}
	slices.SortStableFunc(disk.KeptVolumes, func(a, b wire.KeptVolume) int { return cmp.Compare(b.Bytes, a.Bytes) })
	disk.KeptVolumes = disk.KeptVolumes[:min(len(disk.KeptVolumes), wire.MaxKeptVolumes)]
}
