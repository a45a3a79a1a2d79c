package config

import "testing"

func TestExplicitSettingsReplaceTheDiskShares(t *testing.T) {
	for text, want := range map[string][4]int64{ // MiB of logs, retained logs, history and build cache
		`{}`:                  {512, 512, 512, 1024},
		`{"disk-cleanup": 0}`: {0, 512, 512, 1024},
		`{"log-keep-size": "2GB", "history-size": "1GB"}`:     {512, 2048, 1024, 1024},
		`{"log-keep-size": "0", "history-size": "0"}`:         {512, 0, 0, 1024},
		`{"builder": {"gc": {"defaultMaxUsedSpace": "4GB"}}}`: {512, 512, 512, 4096},
		`{"builder": {"gc": {"defaultKeepStorage": "4GB"}}}`:  {512, 512, 512, 0},
		`{"builder": {"gc": {"enabled": false}}}`:             {512, 512, 512, 0},
	} {
		c := loadText(t, text)
		b := c.DiskBudget(10 << 30)
		if got := [4]int64{b.Logs >> 20, b.RetainedLogs >> 20, b.History >> 20, b.BuildCache >> 20}; got != want {
			t.Errorf("%s: got %v, want %v", text, got, want)
		}
	}
}
