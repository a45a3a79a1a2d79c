package logs

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine/ledger"
)

func logConfig(driver string, opts ...string) container.HostConfig {
	c := container.LogConfig{Type: driver, Config: map[string]string{}}
	for _, o := range opts {
		k, v, _ := strings.Cut(o, "=")
		c.Config[k] = v
	}
	return container.HostConfig{LogConfig: c}
}

func TestCacheOptionsSuitEveryDriver(t *testing.T) {
	opts := []string{"cache-disabled=false", "cache-max-size=20m", "cache-max-file=7", "cache-compress=true"}
	for _, driver := range []string{"", "json-file", "local", "none", "syslog"} {
		if _, err := ParseOptions(logConfig(driver, opts...).LogConfig); err != nil {
			t.Errorf("driver %q: %v", driver, err)
		}
	}

	o, err := ParseOptions(WithDefaults(logConfig("syslog").LogConfig, logConfig("", opts...).LogConfig))
	if err != nil || o.target.MaxFile != 7 {
		t.Errorf("the daemon's cache options with another driver: %+v, %v", o, err)
	}
}

func TestLogTargets(t *testing.T) {
	for _, test := range []struct {
		c       container.HostConfig
		wantErr string
	}{
		{logConfig("awslogs"), "logger: no log driver named 'awslogs' is registered"},
		{logConfig("syslog", "max-size=1k"), "unknown log opt 'max-size' for syslog log driver"},
		{logConfig("syslog", "cache-max-size=much"), "invalid value for max-size: much"},
		{logConfig("json-file", "colour=red"), "unknown log opt 'colour' for json-file log driver"},
		{logConfig("local", "cache-disabled=perhaps"), "invalid value for option cache-disabled: perhaps"},
		{logConfig("local", "colour=red"), "unknown log opt 'colour' for log driver local"},
		{logConfig("json-file", "max-size=much"), "invalid value for max-size: much"},
		{logConfig("json-file", "max-size=-1"), "max-size"},
		{logConfig("json-file", "max-file=0", "max-size=1k"), "max-file cannot be less than 1"},
		{logConfig("json-file", "max-file=x", "max-size=1k"), "invalid value for max-file: x"},
		{logConfig("json-file", "max-file=2"), "max-file cannot be set without max-size"},
		{logConfig("json-file", "compress=perhaps"), "invalid boolean value for compress"},
		{logConfig("json-file", "compress=true"),
			"compress cannot be true when max-file is less than 2 or max-size is not set"},
		{logConfig("local", "max-file=1"), "compression cannot be enabled when max file count is 1"},
		{logConfig("json-file", "mode=dreaming"), "logger: logging mode not supported: dreaming"},
		{logConfig("json-file", "max-buffer-size=1m"),
			"logger: max-buffer-size option is only supported with 'mode=non-blocking'"},
		{logConfig("json-file", "mode=non-blocking", "max-buffer-size=x"), "error parsing option max-buffer-size"},
		{logConfig("json-file", "labels-regex=("), "missing closing )"},
		{logConfig("json-file", "tag={{.Colour}}"), "Colour"},
		{logConfig("json-file", "tag={{range 9223372036854775807}}{{end}}"), "not supported in a tag"},
		{logConfig("json-file", `tag={{if true}}{{define "a"}}{{template "a"}}{{end}}{{end}}`), "log-tag"},
		{logConfig("json-file", `tag={{printf "%9000d" 1}}`), "the tag is longer than 4096 bytes"},
	} {
		_, err := ParseOptions(test.c.LogConfig)
		if err == nil || !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), test.wantErr) {
			t.Errorf("%v: %v; want %q", test.c.LogConfig, err, test.wantErr)
		}
	}

	for _, ok := range []container.HostConfig{logConfig("none", "what=ever"),
		logConfig("local", "compress=false", "max-file=1"),
		logConfig("json-file", "mode=blocking"), logConfig("")} {
		if _, err := ParseOptions(ok.LogConfig); err != nil {
			t.Errorf("%v: %v", ok.LogConfig, err)
		}
	}

	local, err := ParseOptions(container.LogConfig{Type: "local"})
	if got := local.target; err != nil || got.MaxSize != 20<<20 || got.MaxFile != 5 || !got.Compress {
		t.Errorf("local: %+v, %v", got, err)
	}

	defaults := logConfig("local", "max-size=1m", "tag=t").LogConfig
	for _, test := range []struct {
		c    container.LogConfig
		want container.LogConfig
	}{
		{container.LogConfig{}, container.LogConfig{
			Type:   "local",
			Config: map[string]string{"max-size": "1m", "tag": "t"},
		}},
		{container.LogConfig{
			Type:   "local",
			Config: map[string]string{"max-size": "2m"},
		}, container.LogConfig{
			Type:   "local",
			Config: map[string]string{"max-size": "2m", "tag": "t"},
		}},
		{container.LogConfig{Type: "json-file"}, container.LogConfig{Type: "json-file", Config: map[string]string{}}},
	} {
		before := maps.Clone(test.c.Config)
		if d := cmp.Diff(test.want, WithDefaults(test.c, defaults)); d != "" || !maps.Equal(before, test.c.Config) {
			t.Errorf("%v (-want +got):\n%s", test.c, d)
		}
	}
}

// Tag templates are user input.
func FuzzLogTag(f *testing.F) {
	f.Add("{{.Name}}/{{.ID}}")
	f.Add(`{{truncate .FullID -1}}{{pad "x" 9 9}}{{split .Command " "}}`)
	f.Add(`{{define "a"}}{{template "a"}}{{end}}`)
	f.Fuzz(func(t *testing.T, text string) {
		c := &ledger.Container{
			ID:         strings.Repeat("a", 64),
			Config:     &container.Config{Cmd: []string{"x"}},
			HostConfig: &container.HostConfig{},
			Created:    time.Unix(0, 0),
		}
		if tag, err := renderTag(c, text); err == nil && len(tag) > maxTagSize {
			t.Errorf("%q: a tag of %d bytes", text, len(tag))
		}
	})
}
