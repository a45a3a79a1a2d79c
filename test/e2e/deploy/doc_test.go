// Package deploy_test tests releases: good and bad ones, from a folder and from Git, with previews and sleep.
package deploy_test
