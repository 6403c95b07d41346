package requestkind

import (
	"strings"
	"testing"
)

func TestKindsOfRequests(t *testing.T) {
	for request, wanted := range map[string]Kind{
		"HEAD /":                          "GET /",
		"POST /order/":                    "POST /order",
		"GET /orders/1234/items/7":        "GET /orders/*/items",
		"GET /api/v2/users":               "GET /api/v2/users",
		"GET /check-out/a-blue-shirt":     "GET /check-out/*",
		"GET /index.php":                  "GET /index.php",
		"GET /reset/4f9c1b7e":             "GET /reset/*",
		"GET /reset/abcdefghijklmnopqrst": "GET /reset/*",
		"BREW /`id`/\x1b[2J":              "* /*/*",
	} {
		method, path, _ := strings.Cut(request, " ")
		if got := Of(method, path); got != wanted {
			t.Errorf("%q is of the kind %q, want %q", request, got, wanted)
		}
	}
}
