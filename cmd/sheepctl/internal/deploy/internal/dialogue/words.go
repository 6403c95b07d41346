package dialogue

import "github.com/shepherd-project/shepherd/api/base/words"

// About gives the warning unless there are no names. They are its first argument.
func About(names []string, warn func(string, ...any), text string, args ...any) {
	if len(names) > 0 {
		warn(text, append([]any{Some(names)}, args...)...)
	}
}

// Some lists the first few names.
func Some(names []string) string {
	const most = 8
	return words.Some(names, most)
}

// Collect returns the names of the items that count.
func Collect[T any](items []T, name func(T) (name string, counts bool)) (names []string) {
	for _, item := range items {
		if text, counts := name(item); counts {
			names = append(names, text)
		}
	}
	return names
}
