package join

import (
	"errors"
	"testing"
	"time"
)

func TestRenewalKeepsTheAdminGeneration(t *testing.T) {
	h, err := OpenHome(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	now := time.Now()
	if err := errors.Join(h.Begin("a", "127.0.0.1:1", now), h.ReplaceAdmin("second", time.Hour, now)); err != nil {
		t.Fatal(err)
	}
	_, err = h.Renew(nil, time.Hour, now.Add(2*time.Hour))
	if err := errors.Join(err, h.RenewAdmin(now.Add(4*time.Hour))); err != nil {
		t.Fatal(err)
	}
	if got, end := h.AdminGeneration(), h.Admin.Leaf().NotAfter; got != "second" || end.Before(now.Add(4*time.Hour)) {
		t.Errorf("generation %q until %v, want a renewed certificate of the second", got, end)
	}
}
