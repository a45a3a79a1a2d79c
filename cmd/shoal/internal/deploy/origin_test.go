package deploy

import (
	"net/url"
	"testing"
)

func TestNormalizeRemote(t *testing.T) {
	for gitURL, want := range map[string]string{
		"https://anna:token@Git.test:8443/acme/shop.git/": "git.test/acme/shop",
		"ssh://git@git.test:22/acme/shop":                 "git.test/acme/shop",
		"git@git.test:acme/shop.git":                      "git.test/acme/shop",
		"https://git.test/shop?token=x":                   "git.test/shop",
		"anna:token@git.test:acme/shop":                   "",
		"file:///srv/shop":                                "",
		"../a:b":                                          "",
		`C:\shop`:                                         "",
	} {
		if got := normalizeRemote(gitURL); got != want {
			t.Errorf("%s: got %q, want %q", gitURL, got, want)
		}
	}
}

func FuzzRemoteHasNoCredentials(f *testing.F) {
	f.Add("anna", "p@ss/word")
	f.Fuzz(func(t *testing.T, user, password string) {
		normalizeRemote(user + ":" + password) // it must not panic
		gitURL := "https://" + url.UserPassword(user, password).String() + "@git.test/shop"
		if got := normalizeRemote(gitURL); got != "git.test/shop" {
			t.Errorf("%s: got %q, want git.test/shop", gitURL, got)
		}
	})
}
