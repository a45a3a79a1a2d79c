package cluster

import (
	"fmt"
	"strings"
	"testing"
)

func TestParseGPUs(t *testing.T) {
	for value, want := range map[string]string{
		"":                       "[] <nil>",
		"0":                      "[] <nil>",
		"all":                    "[nvidia.com/gpu=all] <nil>",
		"2":                      "[nvidia.com/gpu=0 nvidia.com/gpu=1] <nil>",
		"device=1:0,GPU-3a23":    "[nvidia.com/gpu=1:0 nvidia.com/gpu=GPU-3a23] <nil>",
		"device=amd.com/gpu=all": "[amd.com/gpu=all] <nil>",
		"65":                     "at most 64",
		"-1":                     "it takes all, a number or",
		"0,1":                    "it takes all, a number or",
		"device=":                `"" is not an index`,
		"device=a.test/disk=sda": `"a.test/disk=sda" is not an index`,
	} {
		if got := fmt.Sprint(ParseGPUs(value)); !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", value, got, want)
		}
	}
}

func FuzzParseGPUs(f *testing.F) {
	f.Add("device=0,amd.com/gpu=all")
	f.Fuzz(func(t *testing.T, value string) {
		names, _ := ParseGPUs(value)
		again, err := ParseGPUs("device=" + strings.Join(names, ","))
		if len(names) > 0 && (err != nil || fmt.Sprint(again) != fmt.Sprint(names)) {
			t.Errorf("%q gives %v, and these %v, %v", value, names, again, err)
		}
	})
}
