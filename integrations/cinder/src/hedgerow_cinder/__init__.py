"""The OpenStack Cinder volume driver for Hedgerow; see `hedgerow_cinder.driver`."""
