package port

import (
	"context"
	"net/http"
	"net/http/httptest"
	"runtime/debug"
	"testing"
	"unsafe"
)

//go:noinline
func useStack() {
	var frame [largeFrame - 1<<10]byte
	keep(frame[:])
}

func TestStackOfARequestIsGrownBeforeItsHandler(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // a collection would shrink the stack
	moved := make(chan bool)
	conn := &http2Conn{handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		var local byte
		before := uintptr(unsafe.Pointer(&local))
		useStack()
		moved <- uintptr(unsafe.Pointer(&local)) != before
	})}
	r := httptest.NewRequestWithContext(context.WithValue(t.Context(), http2ConnKey{}, conn), http.MethodGet, "/", nil)
	go serveDecrypted(httptest.NewRecorder(), r)
	if <-moved {
		t.Error("the stack was copied while the handler ran")
	}
}
