package compose

import (
	"strings"
	"testing"
)

func TestFindProjectReadsTheName(t *testing.T) {
	for text, want := range map[string]string{
		"name: shop\nservices: {}":           "shop",
		"name: '${UNSET:-shop}'":             "shop",
		"name: 007":                          "7",
		"name: 2027-01-01":                   "2027-01-01",
		"x-name: &name shop\nname: *name":    "shop",
		"x-top: &top {name: shop}\n<<: *top": "shop",
		"services: {web: {name: shop}}":      "compose", // this folder
		"name:":                              "compose",
		"# nothing":                          "compose",
	} {
		got, err := FindProject(&Options{Files: []string{"-"}, Stdin: strings.NewReader(text)}, "")
		if got != want || err != nil {
			t.Errorf("%q names the stack %q, %v, want %q", text, got, err, want)
		}
	}
}

// With the folder's name instead, "compose down" would miss the stack, or remove another one.
func TestFindProjectRefusesAnUnreadableName(t *testing.T) {
	for text, want := range map[string]string{
		"name: shop\nservices: [": ":2: error: ",
		"name: shop\nname: bank":  `"name" already defined`,
		"- name":                  "top-level object must be a mapping",
		"&top {<<: *top}":         "contains itself",
		"name: [a, b]":            "name must be a string",
		"name: {a: b}":            "name must be a string",
	} {
		got, err := FindProject(&Options{Files: []string{"-"}, Stdin: strings.NewReader(text)}, "")
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q names the stack %q, %v, want an error with %q", text, got, err, want)
		}
	}
}
