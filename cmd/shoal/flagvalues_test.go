package main

import (
	"fmt"
	"testing"

	"github.com/spf13/pflag"
)

func TestListFlagsTakeEveryLine(t *testing.T) {
	for value, want := range map[string]string{
		"a,b":                      `["a" "b"]`,
		`"a,b",c`:                  `["a,b" "c"]`,
		"a\nb,c\n":                 `["a" "b" "c"]`,
		"\ufeffa,\r\n\r\n  b \r\n": `["a" "b"]`,
		"\n":                       `[]`,
	} {
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		list := flags.StringSlice("list", []string{"default"}, "")
		wrapValues(flags)
		err := flags.Parse([]string{"--list", value})
		unwrapValues(t.Output(), flags)

		_, isList := flags.Lookup("list").Value.(pflag.SliceValue)
		if got := fmt.Sprintf("%q", *list); got != want || err != nil || !isList {
			t.Errorf("%q: got %s, the error %v and the flag's own type: %t; want %s", value, got, err, isList, want)
		}
	}
}
