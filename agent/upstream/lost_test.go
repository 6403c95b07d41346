package upstream

import (
	"net/http"
	"strings"
	"testing"
)

func TestReadIsNotCarriedToAThirdServer(t *testing.T) {
	die := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	a, b, c := newServer(t, die), newServer(t, die), newServer(t, die)
	transport := newPool(t, patient(), a, b, c).NewTransport()
	defer transport.CloseIdleConnections()
	_, err := (&http.Client{Transport: transport}).Get("https://" + Host + "/x")
	if hits := a.hits.Load() + b.hits.Load() + c.hits.Load(); hits != 2 || err == nil || !strings.Contains(err.Error(), "not sent to another") {
		t.Errorf("%d servers got the read: %v", hits, err)
	}
}
