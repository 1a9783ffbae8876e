//! The fuzz targets on stable: kept inputs, and inputs that tests draw.

mod claims;
mod own_service;
mod replay;
mod tls_stream;
