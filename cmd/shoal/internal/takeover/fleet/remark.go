package fleet

import "fmt"

// Weight says what a remark means for a takeover.
type Weight int

// The weights, the lightest first.
const (
	Note    Weight = iota // it is printed
	Loss                  // --yes also needs --force
	Risk                  // it needs --force
	Refusal               // nothing is done
)

// Remark is a line of a plan.
type Remark struct {
	Weight Weight
	// Subject names a service, a container, a volume or a node.
	Subject string
	// Text goes on from there, as in "210MB, copied on b". That of a refusal names the way out.
	Text string
}

// Remarks is a list of remarks.
type Remarks []Remark

// Add appends a remark.
func (r *Remarks) Add(weight Weight, subject, format string, args ...any) {
	*r = append(*r, Remark{weight, subject, fmt.Sprintf(format, args...)})
}
