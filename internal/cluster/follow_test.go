package cluster

import (
	"net/netip"
	"strings"
	"testing"
)

func TestParseGitURL(t *testing.T) {
	for text, want := range map[string]GitURL{
		"https://Git.example.org/acme/shop.git": {false, "", "git.example.org", 443, "/acme/shop.git"},
		"https://10.0.0.5:3000/shop":            {false, "", "10.0.0.5", 3000, "/shop"},
		"git@example.org:acme/shop.git":         {true, "git", "example.org", 22, "acme/shop.git"},
		"anna@[2001:db8::1]:/srv/shop":          {true, "anna", "2001:db8::1", 22, "/srv/shop"},
		"ssh://example.org:2222/srv/shop.git":   {true, "git", "example.org", 2222, "/srv/shop.git"},
	} {
		if got, err := ParseGitURL(text); got != want || err != nil {
			t.Errorf("%s: got %+v, %v, want %+v", text, got, err, want)
		}
	}

	for text, want := range map[string]string{
		"":                                     "invalid Git URL",
		"file:///srv/shop":                     "invalid Git URL",
		"/srv/shop":                            "invalid Git URL",
		"./a@b:c":                              "invalid Git URL",
		"http://example.org/shop":              "invalid Git URL",
		"git://example.org/shop":               "invalid Git URL",
		"ext::sh":                              "invalid Git URL",
		"https://example.org/":                 "invalid Git URL",
		"https://example.org:0/shop":           "invalid Git URL",
		"https://example.org/shop?a=hunter2":   "invalid Git URL",
		"git@example.org:--help":               "invalid Git URL",
		"https://anna:hunter2@example.org/a":   "contains credentials",
		"https://hunter2@example.org/a":        "contains credentials",
		"ssh://anna:hunter2@example.org/a":     "contains credentials",
		"https://localhost/shop":               "loopback",
		"git@git.localhost.:shop":              "loopback",
		"https://127.0.0.1:8443/shop":          "loopback",
		"ssh://git@[::ffff:127.0.0.1]/srv/abc": "loopback",
	} {
		_, err := ParseGitURL(text)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: got %v, want %q and no password", text, err, want)
		}
	}
}

func FuzzParseGitURL(f *testing.F) {
	f.Add("https://example.org:8443/a/b.git")
	f.Add("git@[2001:db8::1]:a/b.git")
	f.Fuzz(func(t *testing.T, text string) {
		u, err := ParseGitURL(text)
		if err == nil && (u.Host == "" || u.Port == 0 || u.Path == "" || checkGitHost(u.Host) != nil) {
			t.Errorf("%q is accepted as %+v", text, u)
		}
	})
}

func TestCheckGitAddress(t *testing.T) {
	for want, list := range map[bool]string{
		true: "192.0.2.1 10.1.2.3 2001:db8::1 fd12::1",
		false: "127.0.0.1 127.9.9.9 ::1 0.0.0.0 :: 169.254.169.254 ::ffff:169.254.169.254 fe80::1%eth0 " +
			"fd00:ec2::254 fd00:ec2::254%eth0 224.0.0.1 255.255.255.255",
	} {
		for text := range strings.FieldsSeq(list) {
			if err := CheckGitAddress(netip.MustParseAddr(text)); (err == nil) != want {
				t.Errorf("%s: got %v, want allowed: %t", text, err, want)
			}
		}
	}
}

func TestFollowSpecRefusals(t *testing.T) {
	const https, ssh = "https://example.org/shop", "git@example.org:shop"
	for want, spec := range map[string]FollowSpec{
		"invalid ref":            {URL: https, Ref: "a b"},
		"SSH needs a key":        {URL: ssh},
		"--ca is for":            {URL: ssh, Secret: "s", CACert: "x"},
		"--host-key is for":      {URL: https, HostKey: "x"},
		"invalid host key":       {URL: ssh, Secret: "s", HostKey: "MD5:aa"},
		"invalid CA":             {URL: https, CACert: "x"},
		`invalid file "../a"`:    {URL: https, Files: []string{"../a"}},
		`invalid file "/etc/a"`:  {URL: https, EnvFiles: []string{"/etc/a"}},
		`invalid file "./-"`:     {URL: https, Files: []string{"./-"}},
		"give at most 20 files ": {URL: https, Profiles: make([]string, 21)},
	} {
		if err := spec.Normalize("shop"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", spec, err, want)
		}
	}
}
