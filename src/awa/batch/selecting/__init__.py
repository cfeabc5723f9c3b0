"""Which jobs an operation would change, and the plan that binds a submission to them."""
