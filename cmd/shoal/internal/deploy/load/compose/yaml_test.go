package compose

import "testing"

func TestParseNameAgreesWithTheWholeFile(t *testing.T) {
	for text, want := range map[string]any{
		"name: shop\nservices: {}":           "shop",
		"name: '${NAME}'":                    "${NAME}",
		"name: 007":                          7,
		"name: 2027-01-01":                   "2027-01-01",
		"x-name: &name shop\nname: *name":    "shop",
		"x-top: &top {name: shop}\n<<: *top": "shop",
		"services: {web: {name: shop}}":      nil,
		"name:":                              nil,
		"name: [":                            nil,
		"- name":                             nil,
		"&top {<<: *top}":                    nil,
		"":                                   nil,
	} {
		file, _ := parseFile("compose.yaml", []byte(text))
		if got := parseName([]byte(text)); got != want || file.dict["name"] != want {
			t.Errorf("%q has the name %#v, and %#v in the whole file, want %#v", text, got, file.dict["name"], want)
		}
	}
}
