package ingress

import (
	"errors"
	"regexp"
	"regexp/syntax"
)

// maxExpressionBytes limits a regular expression of an Ingress. The API limits those of routes.
const maxExpressionBytes = 4096

var (
	foldsCase = regexp.MustCompile(`\(\?[a-zA-Z]*i`)
	wideRange = regexp.MustCompile(`(?s)\[.*-(?:\\x\{|[^\x00-\x{7ff}])`)
)

// parseExpression refuses what takes long to parse. The parser folds the case of a range character
// by character, which takes milliseconds for each wide one.
func parseExpression(text string) (*syntax.Regexp, error) {
	if foldsCase.MatchString(text) && wideRange.MatchString(text) {
		return nil, errors.New("an expression that ignores case may have no range that ends beyond U+07FF")
	}
	return syntax.Parse(text, syntax.Perl)
}
