package ui

import (
	"errors"
	"fmt"
	"html"
	"os"
	"os/exec"
	"runtime"
)

// openBrowser opens link through a private file that redirects to it, because other users of
// the machine can read a command line. It returns a function that removes the file.
func openBrowser(link string, failed func(error)) (remove func()) {
	f, err := os.CreateTemp("", "sheepctl-ui-*.html")
	if err != nil {
		failed(err)
		return func() {}
	}
	_, err = fmt.Fprintf(f, `<!doctype html><meta http-equiv="refresh" content="0;url=%s">`, html.EscapeString(link))
	err = errors.Join(err, f.Close())
	go func() { // xdg-open may run as long as the browser
		if err == nil {
			err = open(f.Name())
		}
		if err != nil {
			failed(err)
		}
	}()
	return func() { _ = os.Remove(f.Name()) } // its token ends with this process anyway
}

func open(file string) error {
	switch {
	case runtime.GOOS == "darwin":
		return exec.Command("open", file).Run()
	case runtime.GOOS == "windows":
		return exec.Command("rundll32", "url.dll,FileProtocolHandler", file).Run()
	case os.Getenv("DISPLAY")+os.Getenv("WAYLAND_DISPLAY") == "":
		return errors.New("no graphical session")
	default:
		return exec.Command("xdg-open", file).Run()
	}
}
