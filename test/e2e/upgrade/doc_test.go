// Package upgrade_test tests installing, upgrading and removing Shoal, and moving to it from Docker and other tools.
package upgrade_test
