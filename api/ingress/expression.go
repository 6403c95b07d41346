package ingress

import (
	"errors"
	"regexp"
	"regexp/syntax"
	"strings"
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

// shortestMatch returns a text for an expression, with the fewest repetitions and the first of all alternatives.
func shortestMatch(re *syntax.Regexp) string {
	switch re.Op {
	case syntax.OpLiteral:
		if re.Flags&syntax.FoldCase != 0 {
			return strings.ToLower(string(re.Rune))
		}
		return string(re.Rune)
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return "~"
	case syntax.OpCharClass: // its last printable ASCII character, if it has one
		for i := len(re.Rune) - 2; i >= 0; i -= 2 {
			if low, high := re.Rune[i], re.Rune[i+1]; low <= '~' || i == 0 {
				return string(max(low, min(high, '~')))
			}
		}
	case syntax.OpCapture, syntax.OpPlus, syntax.OpAlternate:
		return shortestMatch(re.Sub[0])
	case syntax.OpRepeat:
		return strings.Repeat(shortestMatch(re.Sub[0]), re.Min)
	case syntax.OpConcat:
		var text strings.Builder
		for _, sub := range re.Sub {
			text.WriteString(shortestMatch(sub))
		}
		return text.String()
	}
	return ""
}
