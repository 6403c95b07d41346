package main

import (
	"runtime"

	"github.com/shepherd-project/shepherd/scripts/internal/goversion"
)

// variant is a way to compile. Tiers with the same variant share compiled packages.
type variant struct {
	race, newestGo bool
}

func (t tier) variant() variant { return variant{race: t.races(), newestGo: t.newestGo} }

// env returns the variables that select the variant. The flag -race is not among them.
func (v variant) env() []string {
	env := []string{"CGO_ENABLED=0"}
	if v.race {
		env = []string{"CGO_ENABLED=1"}
	}
	if v.newestGo {
		env = append(env, goversion.Upgrade(runtime.Version())...)
	}
	return env
}

// String says what the variant compiles.
func (v variant) String() string {
	switch {
	case v.race:
		return "the tests with the race detector"
	case v.newestGo:
		return "the tests with the newest Go"
	}
	return "the tests"
}
