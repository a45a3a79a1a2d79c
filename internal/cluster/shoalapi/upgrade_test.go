package shoalapi

import "testing"

func TestClientsAreToldApartByTheirRelease(t *testing.T) {
	for userAgent, want := range map[string][2]bool{
		UserAgent("0.8.0-dev.5+abc"):     {false, false},
		"Docker-Client/28.5.2 (linux)":   {false, false},
		"":                               {false, false},
		"Go-http-client/1.1":             {true, false},
		"Shoal-Client/0.7.0":             {true, false},
		"Shoal-Client/0.9.0 (level 10)":  {true, false},
		"Shoal-Client/0.6.0":             {true, true},
		"Shoal-Client/0.1.0-dev+e2472d3": {true, true},
	} {
		if got := [2]bool{IsClientOfOtherRelease(userAgent), IsClientTooOld(userAgent)}; got != want {
			t.Errorf("%q: got %v for another release and too old, want %v", userAgent, got, want)
		}
	}
}
