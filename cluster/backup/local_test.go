package backup

import (
	"context"
	"errors"
	"strings"
	"testing"
)

func TestKeptDataGivesWayToABackup(t *testing.T) {
	var free, kept uint64 = minFree, 40 << 20
	disk := &Disk{
		Holds: func(string) (bool, error) { return true, nil }, Free: func(string) (uint64, error) { return free, nil },
		MakeSpace: func(_ context.Context, bytes int64) error {
			if uint64(bytes) > free+kept {
				return errors.New("claim shop/data has it")
			}
			free, kept = free+kept, 0
			return nil
		},
	}
	err := disk.target().Admit(t.Context(), 11<<20)
	if !errors.Is(err, errNoSpace) || !strings.Contains(err.Error(), "claim shop/data") {
		t.Errorf("a backup that cannot fit: %v", err)
	}
	if err := disk.target().Admit(t.Context(), 10<<20); err != nil || kept != 0 {
		t.Errorf("a backup that fits without the kept data: %v", err)
	}
}
