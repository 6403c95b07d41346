package dashboard

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/workloads"
)

const (
	// workloadsPath has the report of package workloads. It takes the parameter "namespace".
	workloadsPath = Path + "workloads"
	// examineTimeout limits the wait for the slot and the examination together.
	examineTimeout = time.Minute
)

// examiner serves workloadsPath. It repeats the request, with its credentials, for each list that
// the report needs, so the API authenticates, authorizes, limits and audits all of them.
type examiner struct {
	api http.Handler
	// slot admits one examination at a time, which bounds their memory and CPU time.
	slot chan struct{}
}

func (e *examiner) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")
	report, err := e.examine(r, w.Header().Get("Date"))
	if status, ok := errors.AsType[*workloads.StatusError](err); ok {
		http.Error(w, status.Message, status.Code)
		return
	} else if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	// A client that stops reading must not keep the report in memory. Not every writer has a deadline.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(examineTimeout))
	_ = json.NewEncoder(w).Encode(report) // fails only if the client has gone
}

func (e *examiner) examine(r *http.Request, date string) (*workloads.Report, error) {
	ctx, cancel := context.WithTimeout(r.Context(), examineTimeout)
	defer cancel()
	admitted := false
	defer func() {
		if admitted {
			<-e.slot
		}
	}()
	get := func(ctx context.Context, uri string) (*http.Response, error) {
		resp, err := e.get(ctx, r, uri, date)
		if err != nil || admitted || resp.StatusCode != http.StatusOK {
			return resp, err
		}
		// Only a client that may read something waits for the slot, and it holds nothing of the API meanwhile.
		resp.Body.Close()
		select {
		case e.slot <- struct{}{}:
			admitted = true
			return e.get(ctx, r, uri, date)
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for other examinations: %w", ctx.Err())
		}
	}
	return workloads.Examine(ctx, get, r.URL.Query().Get("namespace"))
}

// get calls the API in this process, and returns its response as a stream.
func (e *examiner) get(ctx context.Context, outer *http.Request, uri, date string) (*http.Response, error) {
	target, err := url.ParseRequestURI(uri)
	if err != nil {
		return nil, err
	}
	r := outer.Clone(ctx)
	r.Method, r.URL, r.RequestURI, r.Body, r.ContentLength = http.MethodGet, target, uri, http.NoBody, 0
	r.Header.Set("Accept", "application/json")
	r.Header.Del("Accept-Encoding")
	body, pipe := io.Pipe()
	w := &pipeWriter{pipe: pipe, header: http.Header{"Date": {date}}, begun: make(chan *http.Response, 1)}
	go func() {
		defer func() {
			// Handlers abort a response with a panic, which net/http does not catch in this goroutine.
			if p := recover(); p != nil {
				pipe.CloseWithError(fmt.Errorf("the response was aborted: %v", p))
			}
			w.WriteHeader(http.StatusOK)
			pipe.Close()
		}()
		e.api.ServeHTTP(w, r)
	}()
	resp := <-w.begun
	resp.Body = body
	return resp, nil
}

// pipeWriter is a ResponseWriter whose body is read in another goroutine.
type pipeWriter struct {
	pipe   *io.PipeWriter
	header http.Header
	once   sync.Once
	begun  chan *http.Response
}

func (w *pipeWriter) Header() http.Header { return w.header }

func (w *pipeWriter) WriteHeader(code int) {
	w.once.Do(func() { w.begun <- &http.Response{StatusCode: code, Header: w.header.Clone()} })
}

func (w *pipeWriter) Write(p []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	return w.pipe.Write(p)
}

// Flush has nothing to do: a pipe has no buffer.
func (w *pipeWriter) Flush() {}
