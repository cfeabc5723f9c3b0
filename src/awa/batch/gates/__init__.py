"""The gates that an operation may have to pass: an approval, and a trial."""
