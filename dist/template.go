// Package dist embeds the file of a release that a program needs at run time. It decides nothing.
package dist

import _ "embed" // for AWSTemplate

// AWSTemplate is the CloudFormation template from which `shoal cloud` creates a swarm.
//
//go:embed aws.yaml
var AWSTemplate string
