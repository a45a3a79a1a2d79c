package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestMetricsSettings(t *testing.T) {
	const token = "0123456789abcdef"
	for _, tt := range []struct{ size, addr, file, want string }{
		{"0", "", "", ""},
		{"2 gb", "[::1]:9323", "", ""},
		{"1GB", "localhost:9323", "", ""},
		{"1GB", ":9323", "\uFEFF" + token + "\r\n", ""},
		{"100", "", "", `history-size: "100"`},
		{"-1GB", "", "", `history-size: "-1GB"`},
		{"1GB", "9323", "", "ADDRESS:PORT"},
		{"1GB", ":9323", "", `set "metrics-token-file"`},
		{"1GB", "0.0.0.0:9323", "\n", "at least 16"},
		{"1GB", "0.0.0.0:9323", token + "\n" + token, "one word"},
	} {
		c := Config{HistorySize: tt.size, MetricsAddr: tt.addr}
		if tt.file != "" {
			c.MetricsTokenFile = filepath.Join(t.TempDir(), "token")
			if err := os.WriteFile(c.MetricsTokenFile, []byte(tt.file), 0o600); err != nil {
				t.Fatal(err)
			}
		}

		err := c.validateMetrics()
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%+v: %v", tt, err)
		}
		if got, _, err := c.MetricsAccess(); err == nil && tt.file != "" && got != token {
			t.Errorf("%+v: token %q", tt, got)
		}
	}
}
