package kubeletport

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

func TestCertificateIsRenewedBeforeAlertsFire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const day = 24 * time.Hour
		registry := prometheus.NewRegistry()
		registry.MustRegister(NewCertificate("w1"))
		for _, wantDays := range []time.Duration{364, 264, 364} {
			all, err := registry.Gather()
			if err != nil || len(all) != 2 {
				t.Fatalf("want the lifetime and the errors: %v, %v", all, err)
			}
			if days := time.Duration(all[0].Metric[0].Gauge.GetValue()) * time.Second / day; days != wantDays {
				t.Errorf("%d days are left, want %d", days, wantDays)
			}
			time.Sleep(100 * day)
		}
	})
}
