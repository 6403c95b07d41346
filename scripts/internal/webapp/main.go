// Command webapp is the demo's workload: a server that says who it is, over HTTP and
// over UDP, and what it finds when it looks up a name or calls another one. It stops
// within moments of a SIGTERM.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/net/websocket"
)

// builtFault is the default of -fault. A test sets it with the linker's -X, to get a bad build.
var builtFault string

func main() {
	addr := flag.String("addr", ":8080", "address to listen on")
	first := flag.String("first", "", "host:port to call before anything else, once; the log says what came of it")
	write := flag.String("write", "", "file to add lines to, without end; they show who else does")
	fault := flag.String("fault", builtFault, "fail or hang: what to do with requests for pages, from the start")
	faultPath := flag.String("fault-path", "/", "the start of the paths that have the fault")
	delay := flag.Duration("delay", 0, "how long to wait before listening")
	needs := flag.String("needs", "", "host:port to call for each page, which fails with 500 if that does")
	migrate := flag.Bool("migrate", false, "only say that a migration has run, and exit")
	flag.Parse()
	if *migrate {
		fmt.Println("migrated")
		return
	}
	if *write != "" {
		go writeOn(*write)
	}
	if *first != "" {
		callFirst(*first)
	}
	time.Sleep(*delay)
	if err := run(*addr, *fault, *faultPath, *needs); err != nil {
		log.Fatal(err)
	}
}

func run(addr, firstFault, faultPath, needs string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	host, err := os.Hostname()
	if err != nil {
		return err
	}
	started := time.Now()
	mux := http.NewServeMux()
	var fault atomic.Value // it leaves /healthz alone, so the pod stays Ready
	fault.Store(firstFault)
	mux.HandleFunc("POST /fault/{kind}", func(_ http.ResponseWriter, r *http.Request) { fault.Store(r.PathValue("kind")) })
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		if err := callNeeded(r.Context(), needs); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		switch kind := fault.Load(); {
		case !strings.HasPrefix(r.URL.Path, faultPath):
		case kind == "fail":
			w.WriteHeader(http.StatusInternalServerError)
		case kind == "hang":
			<-r.Context().Done()
		}
		fmt.Fprintf(w, "%s up %s\n", host, time.Since(started).Round(time.Second))
	})
	mux.HandleFunc("GET /caller", func(w http.ResponseWriter, r *http.Request) { fmt.Fprintln(w, r.RemoteAddr) })
	mux.HandleFunc("/healthz", func(w http.ResponseWriter, r *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("GET /wait", func(w http.ResponseWriter, r *http.Request) { // a response that never ends
		if http.NewResponseController(w).Flush() == nil {
			<-r.Context().Done()
		}
	})
	mux.Handle("GET /echo", websocket.Server{Handler: func(conn *websocket.Conn) {
		_, _ = io.Copy(conn, conn) // until the client hangs up
	}})
	mux.HandleFunc("GET /lookup/{kind}/{name}", func(w http.ResponseWriter, r *http.Request) {
		found, err := lookup(r.Context(), r.PathValue("kind"), r.PathValue("name"))
		if err != nil {
			http.Error(w, err.Error(), http.StatusNotFound)
			return
		}
		slices.Sort(found)
		fmt.Fprint(w, strings.Join(found, " "))
	})
	mux.HandleFunc("GET /call/{name}", passOn(func(ctx context.Context, r *http.Request) (string, error) {
		return call(ctx, r.FormValue("from"), r.PathValue("name"))
	}))
	mux.HandleFunc("GET /ask/{name}", passOn(func(ctx context.Context, r *http.Request) (string, error) {
		return ask(ctx, r.FormValue("from"), r.PathValue("name"))
	}))
	datagrams, err := net.ListenPacket("udp", addr)
	if err != nil {
		return err
	}
	defer datagrams.Close()
	go answer(datagrams, host)
	server := &http.Server{Addr: addr, Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	log.Printf("%s serves on %s", host, addr)
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	log.Print("stopping")
	bound, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	if err := server.Shutdown(bound); err != nil && !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// lookup asks the name server that the container was given.
func lookup(ctx context.Context, kind, name string) ([]string, error) {
	r := net.DefaultResolver
	switch kind {
	case "host":
		return r.LookupHost(ctx, name)
	case "address":
		return r.LookupAddr(ctx, name)
	case "alias":
		found, err := r.LookupCNAME(ctx, name)
		return []string{found}, err
	case "port":
		_, found, err := r.LookupSRV(ctx, "", "", name)
		var list []string
		for _, s := range found {
			list = append(list, fmt.Sprintf("%s:%d", s.Target, s.Port))
		}
		return list, err
	}
	return nil, fmt.Errorf("%q is not one of host, address, alias, port", kind)
}
